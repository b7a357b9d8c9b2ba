//! A second repository in the same bucket, into which both clusters copy while they drop and prune on both sides.

use crate::simulation::job::{Job, LEASE_MS};
use crate::simulation::store::{Client, START_MS, complete};
use coffer_repo::copy::{Copier, Leases, LocalMover};
use coffer_repo::{Remover, Repository};
use coffer_stdx::Result;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

const NAME: &str = "second";

pub(crate) fn second(client: &Client) -> Repository {
    client.open(NAME)
}

#[derive(Default)]
pub(crate) struct Copies {
    /// The backups whose copy was reported as finished, and which no drop has concerned since it began.
    promised: RefCell<BTreeSet<usize>>,
    /// A token for each drop of a backup's copy, which the drop shares until it ends or crashes.
    drops: RefCell<BTreeMap<usize, Vec<Rc<()>>>>,
    started: Cell<usize>,
}

impl Copies {
    pub(crate) fn create(client: &Client) -> Copies {
        complete(Repository::create(client.store.clone(), NAME, START_MS)).unwrap();
        Copies::default()
    }

    pub(crate) async fn copy(&self, client: &Client, job: &Job) -> Result<()> {
        let ended_drops = self
            .drops
            .borrow_mut()
            .entry(job.number)
            .or_default()
            .iter()
            .filter(|token| Rc::strong_count(token) == 1)
            .count();
        let (source, target, labels) = (&client.repository, &second(client), [job.id.label().to_owned()]);
        let name = format!("copy-{}", self.started.replace(self.started.get() + 1));
        let (leases, mover) = (
            Leases::new(&name, name.clone(), LEASE_MS, true),
            LocalMover::new(source.clone(), target.clone(), "unused".into(), |_| ()),
        );
        let report = Copier::new(source, target, Some(&labels)).run_once(&mover, &leases).await;
        let outcome = report.and_then(|report| report.error().map_or(Ok(()), Err));
        if outcome.is_ok() && self.drops.borrow()[&job.number].len() == ended_drops {
            self.promised.borrow_mut().insert(job.number);
        }
        leases.release(source, target, outcome.is_ok()).await.and(outcome)
    }

    pub(crate) async fn remove(&self, client: &Client, job: &Job, remover: &Remover, frees: bool) -> Result<()> {
        let token = Rc::new(());
        self.promised.borrow_mut().remove(&job.number);
        self.drops.borrow_mut().entry(job.number).or_default().push(Rc::clone(&token));
        match frees {
            true => second(client).drop_snapshot(&job.id, remover, &|| Ok(())).await.map(drop),
            false => second(client).expire_snapshot(&job.id, remover, &|| Ok(())).await,
        }
    }

    /// Restores the backup from the second repository, if that was promised.
    pub(crate) fn check(&self, observer: &Client, job: &Job) -> Result<()> {
        if self.promised.borrow().contains(&job.number) { complete(job.verify(&second(observer))) } else { Ok(()) }
    }
}
