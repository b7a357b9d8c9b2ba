//! SHOW PROCESSLIST and KILL across frontends, each of which knows only its own connections.

use super::remote;
use crate::exec::{self, Answer, Context, Session};
use coffer_fe_meta::error::{Error, Result, number};
use coffer_fe_raft::NodeId;
use coffer_fe_sql::ast::Statement;
use futures::future::join_all;

/// Lists the connections of all frontends, or kills a connection on whichever frontend has it.
pub(super) async fn run(context: &Context, session: &mut Session, text: &str, statement: Statement) -> Result<Answer> {
    match exec::execute(context, session, statement).await {
        Ok(Answer::Rows(mut set)) => {
            for (address, answer) in ask(context, session, text).await {
                match answer {
                    Ok(Answer::Rows(theirs)) => set.rows.extend(theirs.rows),
                    Ok(_) => {}
                    Err(error) => {
                        let missing = format!("the connections of frontend {address} are not shown: {error}");
                        session.warnings.push(missing);
                    }
                }
            }
            Ok(Answer::Rows(set))
        }
        Err(unknown) if unknown.number() == number::UNKNOWN_THREAD => {
            kill_result(unknown, ask(context, session, text).await)
        }
        own => own,
    }
}

type Answers = Vec<(String, Result<Answer>)>;

/// Sends the statement to all other frontends concurrently.
async fn ask(context: &Context, session: &Session, text: &str) -> Answers {
    let own = context.meta.node_id();
    let others: Vec<(NodeId, String)> = context.meta.view(|state| {
        let others = state.frontends.values().filter(|frontend| frontend.id != own);
        others.map(|frontend| (frontend.id, frontend.address())).collect()
    });
    let asked = others.into_iter().map(|(id, address)| async move {
        let answer = remote::connections(context, session, text, id, &address).await;
        (address, answer)
    });
    join_all(asked).await
}

/// The KILL reply of the frontend that owns the connection, or else the error `unknown` plus any silent frontends.
fn kill_result(unknown: Error, answers: Answers) -> Result<Answer> {
    let mut silent = Vec::new();
    for (address, answer) in answers {
        match answer {
            Err(error) if error.number() == number::UNKNOWN_THREAD => {}
            // Errors other than a denial count as no reply; an older frontend without this RPC returns such an error.
            Err(error) if error.number() != number::KILL_DENIED => silent.push(address),
            known => return known,
        }
    }
    if silent.is_empty() {
        return Err(unknown);
    }
    let text = format!("{}; it may be at frontend {}, which did not answer", unknown.message(), silent.join(", "));
    Err(Error::new(unknown.kind(), text).numbered(unknown.number()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::Done;
    use coffer_fe_meta::error::ErrorKind;

    #[test]
    fn kill_returns_the_owners_reply_or_names_unreachable_frontends() {
        let unknown = || Error::not_found("Unknown thread id: 7").numbered(number::UNKNOWN_THREAD);
        let from = |answer| ("h:1".to_owned(), answer);
        let done = || Ok(Answer::Done(Done::default()));
        let earlier = || Err(Error::not_supported("an earlier build"));
        assert!(kill_result(unknown(), vec![from(Err(unknown())), from(earlier()), from(done())]).is_ok());
        let denied = Error::denied("You are not owner of thread 7").numbered(number::KILL_DENIED);
        let Err(error) = kill_result(unknown(), vec![from(Err(denied))]) else { panic!("it is somebody else's") };
        assert_eq!(error.number(), number::KILL_DENIED);
        let Err(error) = kill_result(unknown(), vec![from(Err(unknown())), from(Err(Error::timeout("late")))]) else {
            panic!("nobody knows it")
        };
        assert_eq!((error.kind(), error.number()), (ErrorKind::NotFound, number::UNKNOWN_THREAD));
        assert!(error.message().contains("h:1, which did not answer"), "{error}");
    }
}
