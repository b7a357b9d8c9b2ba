//! HELP: the SQL reference, shown in the client.
//!
//! The topics are the files of `docs/sql`, embedded in the binary. Results have the columns that MySQL clients expect:
//! (name, description, example) for one topic, (name, is_it_category) for several, and (source_category_name, name,
//! is_it_category) for a category.

use crate::exec::answer::RowSet;
use crate::exec::filter::like;
use crate::exec::help_topics::FILES;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The topic that HELP shows by default: the list of categories.
const CONTENTS: &str = "Contents";
const EXAMPLE: &str = "## Example";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// The topic's name, such as `CREATE REPOSITORY`.
    pub name: &'static str,
    /// The topic's category, such as `Backup and restore`.
    pub category: &'static str,
    /// The statement's purpose, syntax, properties and privileges.
    pub description: String,
    pub example: String,
}

impl Topic {
    pub(super) fn syntax_lines(&self) -> std::str::Lines<'_> {
        let syntax = self.description.split_once("\nSyntax\n").map_or("", |(_, syntax)| syntax);
        syntax.split("\nPrivileges\n").next().unwrap_or_default().lines()
    }

    /// Whether a line of the syntax section starts with the first of `words` and contains the others in order.
    fn has_syntax(&self, words: &str) -> bool {
        self.syntax_lines().any(|line| {
            let (mut has, mut wanted) = (line.split([' ', '[', ']']), words.split_whitespace());
            has.next() == wanted.next() && wanted.all(|word| has.any(|other| other == word))
        })
    }
}

pub static TOPICS: LazyLock<BTreeMap<&'static str, Topic>> =
    LazyLock::new(|| FILES.iter().map(|text| read(text)).map(|topic| (topic.name, topic)).collect());

/// Parses a topic file: a heading, a category line, the description and the example section.
fn read(text: &'static str) -> Topic {
    let (heading, rest) = text.split_once('\n').unwrap_or((text, ""));
    let (category, rest) = rest.trim_start().split_once('\n').unwrap_or(("", rest));
    let (description, example) = rest.split_once(EXAMPLE).unwrap_or((rest, ""));
    Topic {
        name: heading.trim_start_matches('#').trim(),
        category: category.trim_start_matches("Category:").trim(),
        description: plain(description),
        example: plain(example),
    }
}

/// Strips code fences, heading markers and links for display in a terminal.
fn plain(markdown: &str) -> String {
    let lines = markdown.lines().filter(|line| !line.starts_with("```"));
    let text: Vec<&str> = lines.map(|line| line.trim_start_matches("## ")).collect();
    let text = without_links(&text.join("\n"));
    format!("{}\n", text.trim())
}

/// Turns `[text](../page.md)` into `text (docs/page.md)`. A link within the reference leaves only its text.
fn without_links(mut markdown: &str) -> String {
    let mut plain = String::new();
    while let Some((before, after)) = markdown.split_once("](")
        && let Some(((before, text), (target, after))) = before.rsplit_once('[').zip(after.split_once(')'))
    {
        plain.extend([before, text]);
        if let Some(page) = target.strip_prefix("../") {
            plain += &format!(" (docs/{page})").replace("docs/../", "");
        }
        markdown = after;
    }
    plain + markdown
}

pub fn help(wanted: &str) -> RowSet {
    let wanted = wanted.trim().trim_end_matches(';');
    if wanted.is_empty() || wanted.eq_ignore_ascii_case(CONTENTS) {
        return contents();
    }
    let named: Vec<&Topic> = TOPICS.values().filter(|topic| like(wanted, topic.name)).collect();
    if !named.is_empty() {
        return topics(&named);
    }
    let categories: Vec<&str> = categories().into_iter().filter(|category| like(wanted, category)).collect();
    if let [category] = categories[..] {
        return category_rows(category);
    }
    let upper = wanted.to_uppercase();
    let about: Vec<&Topic> = TOPICS.values().filter(|topic| topic.name.contains(&upper)).collect();
    if !about.is_empty() {
        return topics(&about);
    }
    // Search the syntax sections, since COMMIT, ALTER VIEW and UNLOCK TABLES are on other statements' pages.
    let mut found = Vec::from_iter(TOPICS.values().filter(|topic| topic.has_syntax(&upper)));
    if found.is_empty() {
        found.extend(TOPICS.values().filter(|topic| {
            topic
                .description
                .split(|letter: char| !letter.is_alphanumeric() && letter != '_')
                .any(|word| word.eq_ignore_ascii_case(wanted))
        }));
    }
    topics(&found)
}

fn topics(found: &[&Topic]) -> RowSet {
    if let [topic] = found {
        let mut set = RowSet::new(["name", "description", "example"]);
        set.push([topic.name.to_owned(), topic.description.clone(), topic.example.clone()]);
        return set;
    }
    let mut set = RowSet::new(["name", "is_it_category"]);
    found.iter().for_each(|topic| set.push([topic.name, "N"]));
    set
}

fn categories() -> Vec<&'static str> {
    let mut names: Vec<&str> = TOPICS.values().map(|topic| topic.category).collect();
    names.sort_unstable();
    names.dedup();
    names
}

fn contents() -> RowSet {
    let mut set = RowSet::new(["source_category_name", "name", "is_it_category"]);
    categories().into_iter().for_each(|category| set.push([CONTENTS, category, "Y"]));
    set
}

fn category_rows(category: &str) -> RowSet {
    let mut set = RowSet::new(["source_category_name", "name", "is_it_category"]);
    let topics = TOPICS.values().filter(|topic| topic.category == category);
    topics.for_each(|topic| set.push([category, topic.name, "N"]));
    set
}

#[cfg(test)]
mod tests;
