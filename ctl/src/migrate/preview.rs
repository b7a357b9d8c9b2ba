//! Describes a plan before it runs.

use super::plan::{Plan, Request, size};

pub(super) fn steps_of_copy(request: &Request, label: &str) -> Vec<String> {
    vec![
        format!("at {}: BACKUP SNAPSHOT {}.{label} TO {}", request.from, request.database, request.repository),
        format!("at {}: RESTORE SNAPSHOT {}.{label} FROM {}", request.to, request.database, request.to_repository),
        "compare rows and checksums of every column, list what was loaded after the snapshot".to_owned(),
    ]
}

/// Formats a plan: the size of its `subject`, the numbered `steps`, and the notes and objections.
pub(super) fn plan_with(plan: &Plan, subject: &str, steps: &[String]) -> String {
    let mut lines = vec![format!(
        "{} tables, {} partitions, {} views, about {} rows and {} (with replicas at the target {}) of {subject}",
        plan.tables.len() - plan.views.len(),
        plan.partitions,
        plan.views.len(),
        plan.rows,
        size(plan.bytes),
        size(plan.target_bytes)
    )];
    lines.extend((1..).zip(steps).map(|(number, step)| format!("  {number}. {step}")));
    lines.extend(plan.notes.iter().map(|note| format!("note: {note}")));
    lines.extend(plan.objections.iter().map(|objection| format!("CANNOT: {objection}")));
    lines.join("\n")
}

/// The plan and whether the migration is possible, as JSON.
pub(super) fn plan_json(plan: &Plan, request: &Request, label: &str) -> serde_json::Value {
    let result = if plan.objections.is_empty() { "possible" } else { "refused" };
    serde_json::json!({ "result": result, "request": request, "label": label, "plan": plan })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migrate::plan::tests::request;

    #[test]
    fn the_plan_lists_steps_and_objections() {
        let found = Plan {
            tables: vec!["t".to_owned()],
            objections: vec!["no".to_owned()],
            notes: vec!["so".to_owned()],
            ..Plan::default()
        };
        let json = plan_json(&found, &request(), "l");
        assert!(json["result"] == "refused" && json["plan"]["objections"][0] == "no", "{json}");
        let text = plan_with(&found, "d", &steps_of_copy(&request(), "l"));
        for part in ["BACKUP SNAPSHOT d.l TO r", "RESTORE SNAPSHOT d.l FROM r", "note: so", "CANNOT: no", "1 tables"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
