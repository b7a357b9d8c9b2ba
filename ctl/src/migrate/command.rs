//! What all databases of one `cofferctl migrate` share: the options, the two clusters and the directory.

use super::plan::{self, Plan, Request};
use super::preview;
use super::side::Cluster;
use crate::cli::{MigrateArgs, Output};
use crate::screen;
use coffer_stdx::{Error, Result};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::Path;

pub(super) struct Command<'a> {
    pub(super) args: &'a MigrateArgs,
    pub(super) source: Cluster,
    pub(super) target: Cluster,
    pub(super) repository: &'a str,
    pub(super) dir: &'a Path,
}

/// The plan of one database.
pub(super) struct Planned {
    pub(super) request: Request,
    pub(super) label: String,
    pub(super) plan: Plan,
    pub(super) steps: Vec<String>,
}

/// Runs `--parallel` pieces of work at a time, and returns their results in the given order.
pub(super) fn in_parallel<'a, T: Send + 'a>(args: &MigrateArgs, work: Vec<BoxFuture<'a, T>>) -> BoxFuture<'a, Vec<T>> {
    at_a_time(args.parallel(), work)
}

/// Like [`in_parallel`], with another limit.
pub(super) fn at_a_time<'a, T: Send + 'a>(limit: usize, work: Vec<BoxFuture<'a, T>>) -> BoxFuture<'a, Vec<T>> {
    let numbered =
        Vec::from_iter(work.into_iter().enumerate().map(|(at, one)| one.map(move |done| (at, done)).boxed()));
    let in_order = |mut all: Vec<(usize, T)>| {
        all.sort_by_key(|(at, _)| *at);
        all.into_iter().map(|(_, done)| done).collect()
    };
    stream::iter(numbered).buffer_unordered(limit).collect().map(in_order).boxed()
}

/// Rejects a name that is empty or would break the quoting in SQL statements.
pub(super) fn check_name(name: &str) -> Result<()> {
    if name.is_empty() || name.contains(['`', '"', '\\']) {
        return Err(Error::invalid(format!(
            "invalid name {name:?}: use a non-empty name without backticks, double quotes or backslashes"
        )));
    }
    Ok(())
}

impl Command<'_> {
    pub(super) fn request(&self, database: &str) -> Request {
        Request {
            from: self.source.account(),
            to: self.target.account(),
            repository: self.repository.to_owned(),
            to_repository: self.args.to_repository.as_deref().unwrap_or(self.repository).to_owned(),
            database: database.to_owned(),
            tables: self.args.tables.clone(),
            restore_properties: self.args.restore_properties.clone(),
        }
    }

    /// The named databases, or those that the source has now.
    pub(super) async fn databases(&self) -> Result<BTreeSet<String>> {
        if !self.args.is_for_all() {
            return Ok(self.args.databases.iter().cloned().collect());
        }
        let names = self.source.clone().databases().await?;
        names.iter().try_for_each(|name| check_name(name)).map(|()| names)
    }

    /// Prints the plans, and returns the reasons why they cannot all run.
    pub(super) fn review(&self, plans: &[Planned]) -> Vec<String> {
        if let ([one], false) = (plans, self.args.has_many()) {
            screen::stderr_line(&preview::plan_with(&one.plan, &one.request.database, &one.steps));
            return one.plan.objections.clone();
        }
        let Some(first) = plans.first() else { return Vec::new() };
        let all = plan::combined(&Vec::from_iter(plans.iter().map(|one| (one.request.database.as_str(), &one.plan))));
        let subject = format!(
            "{} database(s). The steps for {}, and likewise for each other",
            plans.len(),
            first.request.database
        );
        screen::stderr_line(&preview::plan_with(&all, &subject, &first.steps));
        all.objections
    }

    /// Prints the plans of a dry or refused run as JSON, if that is wanted.
    pub(super) fn print_plans(&self, plans: &[Planned], objections: &[String]) {
        let each = Vec::from_iter(plans.iter().map(|one| preview::plan_json(&one.plan, &one.request, &one.label)));
        let result = if objections.is_empty() { "possible" } else { "refused" };
        match &each[..] {
            _ if self.args.output != Output::Json => {}
            [one] if !self.args.has_many() => screen::line(&format!("{one:#}")),
            _ => screen::line(&format!("{:#}", json!({"result": result, "objections": objections, "databases": each}))),
        }
    }
}
