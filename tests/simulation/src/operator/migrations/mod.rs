//! Moves all databases to the other cluster and back, under writers and faults. Both clusters have the recommended schedule.
//!
//! The invariants are `one writer`, `cutover` (no acknowledged row is lost) and `standby` (it equals a past state).

mod ledger;
mod tool;

use super::{Operator, time_text, tolerate};
use crate::cluster::Role;
use crate::faults::Faults;
use crate::os::{clock, events};
use crate::random::Random;
use crate::sql::{Client, PORT};
use crate::trace;
use crate::world::REPOSITORIES;
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use ledger::Ledger;
use std::cell::{Cell, RefCell};
use tool::{Fate, Tool};

/// The last is created while the others are being followed.
const DATABASES: [&str; 3] = ["crm", "shop", "added"];
const READ_ONLY: u16 = 1290;
/// Cutovers with faults, before the operator waits for calm.
const STORMY_CUTOVERS: u64 = 4;
/// No storm begins after this. A cutover retries for as long as they last, so nothing else limits the length of a seed.
const STORMS_MS: u64 = 120_000;

struct Migration<'a> {
    source: &'a Operator<'a>,
    target: &'a Operator<'a>,
    ledgers: &'a [RefCell<Ledger>],
    random: Random,
    is_calm: Cell<bool>,
    is_over: Cell<bool>,
}

pub(crate) async fn run<'a>([first, second]: &'a [Operator<'a>; 2], faults: &mut Faults<'_>) -> Result<()> {
    for operator in [first, second] {
        operator.wait_until_formed().await?;
        for repository in REPOSITORIES {
            operator.create_repository(repository).await?;
        }
        operator.create_daily_schedule().await?;
    }
    let ledgers = &DATABASES.map(|name| RefCell::new(Ledger::new(name)));
    let between = |source, target| Migration {
        source,
        target,
        ledgers,
        random: Random::new(),
        is_calm: Cell::new(false),
        is_over: Cell::new(false),
    };
    between(first, second).run(faults).await?;
    if first.random.percent(30) {
        for name in DATABASES {
            first.insist(&format!("ALTER DATABASE {name} SET PROPERTIES ('standby' = 'true')")).await?;
        }
        between(second, first).run(faults).await?;
        trace::count("migration: failed back");
    }
    Ok(())
}

async fn is_writable(sql: &Client, name: &str) -> Result<bool> {
    match sql.run(&format!("ALTER TABLE {name}.t MODIFY COMMENT 'probe'")).await {
        Err(refused) if refused.number == READ_ONLY => Ok(false),
        answer => Ok(answer.map(|_| true)?),
    }
}

/// The state of the ledger that `database` has.
async fn position(sql: &Client, database: &str, ledger: &RefCell<Ledger>) -> Result<usize> {
    let rows = sql.rows(&format!("SELECT k FROM {database}.t ORDER BY k")).await?;
    let keys: Vec<u64> = rows.iter().map(|row| row["k"].parse()).collect::<Result<_, _>>()?;
    ledger
        .borrow()
        .position(&keys)
        .with_context(|| format!("standby: {database} has the keys {keys:?}, which its source never had"))
}

impl Migration<'_> {
    async fn run(&self, faults: &mut Faults<'_>) -> Result<()> {
        let [early @ .., late] = self.ledgers else { unreachable!("there are databases") };
        for ledger in early {
            self.create(ledger).await?;
        }
        let follower = self.start("--follow --interval 2s", Fate::default());
        events::sleep(self.random.between(500, 5_000)).await;
        self.create(late).await?;
        let work = async {
            self.check_archive().await?;
            let calm_ms = events::awake_ms() + STORMS_MS;
            let storms = faults.run_storms(|| self.is_calm.get() || events::awake_ms() > calm_ms);
            futures::try_join!(self.cut_over_in_storms(follower), storms)?;
            self.source
                .until("a cutover succeeds", async || Ok((!self.cut_over(Fate::default()).await?).then(String::new)))
                .await?;
            self.is_over.set(true);
            Ok(())
        };
        futures::try_join!(Box::pin(work), try_join_all(self.ledgers.iter().map(|one| self.write(one))), self.watch())?;
        for ledger in self.ledgers {
            let is_open = self.target.retry("the rows are read", async || self.check(ledger).await).await?;
            ensure!(is_open, "cutover: it succeeded, but the target refuses writes");
        }
        Ok(())
    }

    async fn create(&self, ledger: &RefCell<Ledger>) -> Result<()> {
        let (name, table) = (ledger.borrow().name, ledger.borrow().definition(&self.random));
        self.source.insist(&format!("CREATE DATABASE IF NOT EXISTS {name}")).await?;
        self.source.insist(&table).await
    }

    fn start(&self, mode: &str, fate: Fate) -> Tool {
        let [from, to] = [self.source, self.target]
            .map(|side| self.random.any(side.cluster.of(Role::Frontend)).expect("a frontend").machine);
        let (dir, parallel) = (self.source.world.root.join("migration"), self.random.between(1, 3));
        let clusters = format!("--from {from}:{PORT} --to {to}:{PORT} --repository safe");
        Tool::start(&format!("{clusters} --all-databases --parallel {parallel} --dir {} {mode}", dir.display()), fate)
    }

    /// The target's archive must lead through the passes to the state that the standby had.
    async fn check_archive(&self) -> Result<()> {
        let (target, ledger) = (self.target, self.random.any(self.ledgers).expect("a database"));
        let (name, goal, copy) = (ledger.borrow().name, ledger.borrow().newest() + 6, target.new_name('c'));
        let reach = async |goal| {
            target
                .until("the standby advances", async || {
                    Ok((position(&target.sql, name, ledger).await? < goal).then(String::new))
                })
                .await
        };
        reach(goal).await?;
        // Clocks differ by less than this.
        events::sleep(200).await;
        let time = time_text(clock::true_ms())?;
        reach(goal + 1).await?;
        let restore = async |time: &str| {
            target.insist(&format!("RESTORE DATABASE {name} AS {copy} FROM safe AS OF '{time}'")).await?;
            target.retry("the copy is restored", async || position(&target.sql, &copy, ledger).await).await
        };
        let mut restored = restore(&time).await?;
        // Before a fail-back, a storm may have set the target's clock back. A warning then names the time to use.
        let jobs = target.sql.rows(&format!("SHOW RESTORE FROM {copy}")).await?;
        let advice = jobs.last().and_then(|job| job["Warnings"].split_once("the clock went back"));
        if let Some(time) = advice.and_then(|(_, advice)| advice.split('"').nth(1)) {
            target.insist(&format!("DROP DATABASE IF EXISTS {copy} FORCE")).await?;
            restored = restore(time).await?;
        }
        ensure!(restored >= goal, "standby: its archive has state {restored} for a time when it had {goal}");
        trace::count("migration: a standby was restored from its archive");
        target.insist(&format!("DROP DATABASE IF EXISTS {copy} FORCE")).await
    }

    async fn cut_over_in_storms(&self, follower: Tool) -> Result<()> {
        let mut follower = Some(follower);
        for _ in 0..STORMY_CUTOVERS {
            events::sleep(self.random.scaled(100, 15_000)).await;
            if self.random.percent(40) {
                follower.replace(self.start("--follow --interval 2s", Fate { lost_percent: 5, killed_at: None }));
            }
            let (text, changes) = self.random.one_of([("", 40), ("\"paused ", 30), ("\"committed ", 6)]);
            let killed_at = self.random.percent(70).then(|| (text, self.random.between(0, changes)));
            if self.cut_over(Fate { lost_percent: self.random.one_of([0, 0, 2]), killed_at }).await? {
                break;
            }
            trace::count("migration: a cutover was killed or failed");
        }
        self.is_calm.set(true);
        Ok(())
    }

    async fn cut_over(&self, fate: Fate) -> Result<bool> {
        let tool = self.start("--cutover", fate);
        self.source.until("cofferctl ends", async || Ok((!tool.has_ended()).then(String::new))).await?;
        Ok(tool.has_succeeded())
    }

    /// Like a client, it sends a refused statement to the other cluster.
    async fn write(&self, ledger: &RefCell<Ledger>) -> Result<()> {
        let (name, mut sides) = (ledger.borrow().name, [self.source, self.target].map(|side| side.cluster.client()));
        while !self.is_over.get() {
            let statement = ledger.borrow_mut().change(&self.random);
            let newest = ledger.borrow().newest();
            let mut is_acknowledged = false;
            while tolerate(position(&sides[0], name, ledger).await)? != Some(newest) {
                if !is_acknowledged {
                    match sides[0].run(&statement).await {
                        Ok(_) => is_acknowledged = true,
                        Err(_) => sides.reverse(),
                    }
                }
                events::sleep(self.random.scaled(300, 3_000)).await;
            }
            if self.random.percent(5) {
                sides[0].run(&format!("ALTER TABLE {name}.t ADD COLUMN c{newest} INT DEFAULT '7'")).await.ok();
            }
        }
        Ok(())
    }

    async fn watch(&self) -> Result<()> {
        while !self.is_over.get() {
            tolerate(self.check(self.random.any(self.ledgers).expect("a database")).await)?;
            events::sleep(self.random.between(100, 3_000)).await;
        }
        Ok(())
    }

    /// Returns whether the target takes writes.
    async fn check(&self, ledger: &RefCell<Ledger>) -> Result<bool> {
        let (name, [source, target]) =
            (ledger.borrow().name, [self.source, self.target].map(|side| side.cluster.client()));
        let is_open = is_writable(&target, name).await?;
        let reached = position(&target, name, ledger).await?;
        trace::count("migration: the target has a state of the source");
        if is_open {
            for other in DATABASES {
                ensure!(
                    !is_writable(&source, other).await?,
                    "one writer: {name} is open at the target, and {other} at the source"
                );
            }
            let last = position(&source, name, ledger).await?;
            ensure!(reached >= last, "cutover: {name} was opened with state {reached}, but the source has {last}");
            trace::count("migration: an open target has all rows, and no source takes writes");
        }
        Ok(is_open)
    }
}
