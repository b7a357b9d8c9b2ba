//! Lays out a report in 100 columns and 30 lines, or 24 without problems. Only missing rows can make it longer. Pure.

use super::report::{Database, Job, Report};
use crate::doctor::finding::{Finding, Level};
use crate::repository::size;
use crate::screen;

const WIDTH: usize = 100;
const HEIGHT: usize = 30;
/// The lines that the problems may take. The tables give way to them.
const PROBLEM_LINES: usize = 16;
const MAX_STEPS: usize = 3;
const MAX_PROBLEM_CHARS: usize = 350;
const MAX_DATABASES: usize = 10;
const MAX_JOBS: usize = 4;

pub(super) fn render(report: &Report, shows_all: bool, colours: bool) -> String {
    let most = |limit| if shows_all { usize::MAX } else { limit };
    let more = |count: usize, limit, noun: &str| {
        (count > most(limit)).then(|| format!("and {} more {noun}; --all lists them", count - limit))
    };
    let colour = match report.level {
        Level::Ok => "32",
        Level::Warning => "33",
        Level::Problem => "31",
    };
    let mut lines = vec![format!("Is my data safe? {}", screen::coloured(&report.verdict, colour, colours))];
    lines.extend((!report.problems.is_empty()).then(String::new));
    lines.extend(problems(&report.problems, shows_all));
    // Besides its rows, the table of databases takes up to four lines, and that of the jobs three.
    let room = HEIGHT.saturating_sub(height(&lines) + 4 + if report.jobs.is_empty() { 0 } else { 3 });
    let max_jobs = MAX_JOBS.min(room / 3).max(1);
    let max_databases = MAX_DATABASES.min(room.saturating_sub(max_jobs.min(report.jobs.len()))).max(1);
    if !report.databases.is_empty() {
        let header = ["DATABASE", "VERDICT", "OLDEST", "ANY TIME SINCE", "WOULD LOSE", "COPY", "DRILL"];
        let rows = report.databases.iter().take(most(max_databases)).map(database).collect();
        lines.extend([String::new(), table(&header, rows, most(WIDTH))]);
        let are_well = report.databases.iter().skip(max_databases).all(|one| one.level() <= Some(Level::Ok));
        lines.extend(more(
            report.databases.len(),
            max_databases,
            if are_well { "without a problem" } else { "database(s)" },
        ));
        let ages = [("Backups checked", report.check_age_seconds), ("Windows read", report.window_age_seconds)];
        let ages = ages.into_iter().filter_map(|(what, age)| Some(format!(" {what} {} ago.", span(age?))));
        let legend = report
            .databases
            .iter()
            .any(|one| one.leaves_rows_out)
            .then(|| " +: and rows that backups omit.".to_owned());
        lines.push(format!("Times are UTC.{}", String::from_iter(ages.chain(legend))));
    }
    if !report.jobs.is_empty() {
        let rows = report.jobs.iter().take(most(max_jobs)).map(job).collect();
        lines.extend([String::new(), table(&["RUNNING", "JOB", "STATE", "PROGRESS", "TIME LEFT"], rows, most(WIDTH))]);
        lines.extend(more(report.jobs.len(), max_jobs, "job(s)"));
    }
    lines.join("\n")
}

/// Shortens the first column until the table fits.
fn table(header: &[&str], mut rows: Vec<Vec<String>>, width: usize) -> String {
    let widest = |at: usize| rows.iter().map(|row| row[at].chars().count()).fold(header[at].len(), usize::max);
    let room = width.saturating_sub((1..header.len()).map(|at| widest(at) + 2).sum());
    rows.iter_mut().for_each(|row| row[0] = shortened(&row[0], room.max(header[0].len())));
    screen::table(header, &rows)
}

/// Drops the middle, because names often differ only at their end. Control characters become spaces.
fn shortened(text: &str, width: usize) -> String {
    let mut letters = Vec::from_iter(text.chars().map(|letter| if letter.is_control() { ' ' } else { letter }));
    if letters.len() > width {
        letters.splice(width / 2..=letters.len() - width.div_ceil(2), ['…']);
    }
    String::from_iter(letters)
}

/// The lines that a terminal needs. Only steps are too wide, because a line break could change them.
fn height(lines: &[String]) -> usize {
    lines.iter().map(|line| line.chars().count().div_ceil(WIDTH).max(1)).sum()
}

/// The first problem, all that are about missing rows, and as many of the others as fit.
fn problems(all: &[Finding], shows_all: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for (at, finding) in all.iter().enumerate() {
        let next = problem(finding, shows_all);
        if at > 0 && !shows_all && !finding.misses_rows && height(&lines) + height(&next) > PROBLEM_LINES {
            lines.push(format!("and {} more problem(s); --all lists them", all.len() - at));
            break;
        }
        lines.extend(next);
    }
    lines
}

fn problem(finding: &Finding, shows_all: bool) -> Vec<String> {
    let word = if finding.level == Level::Problem { "PROBLEM" } else { "warning" };
    let mut found = shortened(&finding.sentences(), usize::MAX);
    if let Some((limit, _)) = found.char_indices().nth(MAX_PROBLEM_CHARS).filter(|_| !shows_all && !finding.misses_rows)
    {
        // Half a sentence of advice could mislead.
        let end = [". ", "; "].iter().filter_map(|stop| found[..limit].rfind(stop)).max().unwrap_or(limit);
        found.replace_range(end.., " (--all has more)");
    }
    let mut lines = wrapped(word, &found);
    if shows_all && !finding.detail.is_empty() {
        lines.extend(wrapped("       ", &shortened(&finding.detail, usize::MAX)));
    }
    lines.extend(wrapped("     ->", &shortened(&finding.advice, usize::MAX)));
    let shown = if shows_all { finding.steps.len() } else { finding.steps.len().min(MAX_STEPS) };
    lines.extend(finding.steps[..shown].iter().map(|step| format!("        {}", shortened(step, usize::MAX))));
    lines.extend((shown < finding.steps.len()).then(|| "        More steps follow; --all lists them".to_owned()));
    lines
}

fn wrapped(margin: &str, text: &str) -> Vec<String> {
    let (mut lines, mut line, letters) = (Vec::new(), margin.to_owned(), Vec::from_iter(text.chars()));
    for word in letters.split(|letter| *letter == ' ').flat_map(|word| word.chunks(WIDTH - margin.len() - 1)) {
        if line.chars().count() + word.len() >= WIDTH {
            lines.push(std::mem::replace(&mut line, " ".repeat(margin.len())));
        }
        line.extend([' '].iter().chain(word));
    }
    lines.push(line);
    lines
}

/// Rounds up, so that a loss is never understated.
fn span(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds.div_ceil(60)),
        7_200..172_800 => format!("{} h", seconds.div_ceil(3_600)),
        _ => format!("{} days", seconds.div_ceil(86_400)),
    }
}

fn database(one: &Database) -> Vec<String> {
    let start = |time: &Option<String>, length, absent: &str| {
        time.as_deref().and_then(|time| time.get(..length)).unwrap_or(absent).to_owned()
    };
    let absent = |is_expected: bool| if is_expected { "unknown" } else { "-" };
    let loss = match one.loss_seconds {
        _ if one.level().is_none() => "-".to_owned(),
        Some(0) if one.archive_repository.is_some() && !one.leaves_rows_out => "nothing".to_owned(),
        Some(seconds) => span(seconds) + if one.leaves_rows_out { " +" } else { "" },
        None => if one.last_backup.is_none() { "everything" } else { "unknown" }.to_owned(),
    };
    let copy = match (one.copy_status.as_deref(), one.copy_lag_seconds) {
        (Some("OK"), Some(lag @ 1..)) => format!("lag {}", span(lag)),
        (status, _) => status.unwrap_or("none").to_owned(),
    };
    let drill =
        one.drill_status.clone().filter(|status| status != "OK").unwrap_or_else(|| start(&one.last_drill, 10, "never"));
    let oldest = start(&one.oldest_point, 10, absent(one.last_backup.is_some()));
    vec![
        one.name.clone(),
        one.verdict.clone(),
        oldest,
        start(&one.continuous_since, 19, absent(one.archive_repository.is_some())),
        loss,
        copy,
        drill,
    ]
}

fn job(one: &Job) -> Vec<String> {
    let bytes = one.bytes_done.zip(one.bytes_total).filter(|(_, total)| *total > 0);
    vec![
        format!("{} {}", one.kind, one.database.as_ref().unwrap_or(&one.repository)),
        one.id.to_string(),
        if one.activity == "RUNNING" { &one.state } else { &one.activity }.clone(),
        bytes
            .map(|(done, total)| format!("{}% of {}", done.saturating_mul(100) / total, size(total)))
            .unwrap_or_default(),
        one.time_left.clone().unwrap_or_default(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::Row;

    #[test]
    fn a_cluster_whose_databases_have_moved_says_so_and_would_lose_nothing() {
        let rows = ["MOVED", "EMPTY"].map(|verdict| Row::of(&[("DbName", "d"), ("Verdict", verdict)]));
        let text = render(&Report::new(&rows, &[], Vec::new()), false, false);
        assert!(text.contains("1 database(s) have moved") && !text.contains("everything"), "{text}");
    }

    #[test]
    fn problems_fit_one_screen_and_missing_rows_are_never_cut_off() {
        let rows = Vec::from_iter((0..100).map(|_| Row::of(&[("DbName", "d"), ("Verdict", "AT_RISK")])));
        let jobs = vec![Row::of(&[("Kind", "BACKUP")]); 9];
        let problem = |about: &str| Finding {
            steps: vec!["s".repeat(120); 20],
            databases: vec!["d".to_owned(); 100],
            ..Finding::problem("", about, "word ".repeat(200), "act")
        };
        for count in 1..4 {
            let text = render(&Report::new(&rows, &jobs, vec![problem("a"); count]), false, false);
            assert!(height(&Vec::from_iter(text.lines().map(str::to_owned))) <= HEIGHT, "{text}");
        }
        let rows_gone = |about| Finding { misses_rows: true, ..problem(about) };
        let text =
            render(&Report::new(&rows, &[], vec![problem("other"), rows_gone("one"), rows_gone("two")]), false, false);
        assert!(text.contains("two:") && text.contains("1 more problem") && !text.contains("--all has more"), "{text}");
    }

    #[test]
    fn a_thousand_databases_fit_one_screen_and_problems_come_first() {
        let time = "2026-01-02 03:04:05";
        let row = |name: &str, verdict| {
            Row::of(&[
                ("DbName", name),
                ("Verdict", verdict),
                ("OldestPoint", time),
                ("ContinuousSince", time),
                ("LastDrill", time),
            ])
        };
        let mut rows = Vec::from_iter((0..1_000).map(|number| row(&format!("{number:064}"), "SAFE")));
        let jobs =
            vec![
                Row::of(&[("Kind", "BACKUP"), ("DbName", &"d".repeat(256)), ("BytesDone", "1"), ("BytesTotal", "4")]);
                50
            ];
        let healthy = render(&Report::new(&rows, &jobs, Vec::new()), false, false);
        assert!(healthy.lines().count() <= 24 && healthy.contains("Yes. 1000") && healthy.contains("25%"), "{healthy}");
        rows.push(row("shop", "UNPROTECTED"));
        let report = Report::new(&rows, &[], vec![Finding::warning("", "a\u{1b}", "x".repeat(999), "do this")]);
        let text = render(&report, false, false);
        assert!(
            report.level == Level::Problem
                && text.find("do this").unwrap() < text.find("shop").unwrap()
                && !text.contains('\u{1b}'),
            "{text}"
        );
        assert_eq!(healthy.lines().chain(text.lines()).map(|line| line.chars().count()).max(), Some(100));
    }
}
