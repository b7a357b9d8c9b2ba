//! Every SQL example in the how-to pages parses, including those for stores that the end-to-end tests lack.

use std::path::PathBuf;

#[test]
fn the_examples_of_the_task_pages_parse() {
    let root = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("../..");
    let folders = ["", "docs", "store"].map(|folder| std::fs::read_dir(root.join(folder)).unwrap());
    let files = folders.into_iter().flatten().map(|entry| entry.unwrap().path());
    let (mut count, mut on_hdfs) = (0, 0);
    for page in files.filter(|path| path.extension().is_some_and(|extension| extension == "md")) {
        let text = std::fs::read_to_string(&page).unwrap();
        for block in text.split("```sql").skip(1) {
            let (_, body) = block.split("```").next().unwrap().split_once('\n').unwrap();
            let lines: Vec<&str> = body.lines().filter_map(|line| line.split(" -- ").next()).collect();
            let script = lines.join("\n").replace("\\G", ";");
            for statement in script.split(';').map(str::trim).filter(|statement| !statement.is_empty()) {
                crate::parse_to_run(statement)
                    .unwrap_or_else(|error| panic!("{}: {statement}: {error}", page.display()));
                count += 1;
                on_hdfs += usize::from(statement.contains("hdfs://"));
            }
        }
    }
    assert!(count > 60 && on_hdfs > 1, "{count} statements, {on_hdfs} on HDFS");
}
