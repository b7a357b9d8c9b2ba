//! Turns a DATA INFILE clause and the name of a file into stream load options. No I/O.

use crate::load::stream::options::{Assigned, Extras, Format, Options, assigned};
use crate::load::stream::text::is_assignable;
use coffer_proto::messages::SESSION_TIMEZONE;
use coffer_proto::v1;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_table::Schema;

/// The directory value that Hive and Spark use for a NULL partition value.
const HIVE_NULL: &str = "__HIVE_DEFAULT_PARTITION__";
/// File name suffixes that select a `compress_type`. Unsupported ones are listed too, so that they give an error.
const COMPRESSED: [&str; 8] = ["gz", "lz4", "zst", "zstd", "bz2", "lzo", "deflate", "snappy"];
/// File name suffixes that select a `format`. Unsupported ones are listed too, so that they give an error.
const FORMATS: [&str; 3] = ["parquet", "json", "orc"];

/// Rejects a DATA INFILE clause with invalid options. Here `group.files` holds the statement's patterns, not files.
pub(super) fn check(group: &v1::FileGroup, schema: &Schema) -> Result<()> {
    let constants: Vec<_> = group.path_columns.iter().map(|name| (name.clone(), None)).collect();
    for file in &group.files {
        let Some(filter) = build(group, schema, &file.path, constants.clone())?.0.chosen else { continue };
        if let Some(other) = filter.conditions.iter().find(|condition| schema.index_of(&condition.column).is_none()) {
            return Err(Error::not_supported(format!(
                "WHERE on '{}' is not supported: it can only use columns of the table",
                other.column
            )));
        }
        filter.compile_for_rows(schema).context(|| "WHERE")?;
    }
    Ok(())
}

/// The options for one file of a clause.
pub(super) fn of_file(group: &v1::FileGroup, schema: &Schema, file: &v1::SourceFile) -> Result<(Options, Extras)> {
    let path = format!("{}{}", file.location, file.path);
    let constants = group.path_columns.iter().map(|name| Ok((name.clone(), path_value(&path, name)?)));
    build(group, schema, &file.path, constants.collect::<Result<_>>()?)
}

fn build(
    group: &v1::FileGroup,
    schema: &Schema,
    path: &str,
    constants: Vec<(String, Option<String>)>,
) -> Result<(Options, Extras)> {
    let (format, compression) = suffixes(path);
    let (mut options, extras) = Extras::parse_with_options(|name| match (group.options.get(name), name) {
        (Some(given), _) => Some(given.as_bytes()),
        (None, "format") => format.map(str::as_bytes),
        (None, "compress_type") => compression.map(str::as_bytes),
        (None, _) => None,
    })
    .context(|| "DATA INFILE, whose clauses act as stream load headers")?;
    options.timezone_is_explicit &= !group.options.contains_key(SESSION_TIMEZONE);
    let constant = |name: &str| constants.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
    let mut fields = group.columns.clone();
    if fields.is_empty() {
        fields.extend(schema.columns.iter().map(|column| column.name.clone()).filter(|name| constant(name).is_none()));
    }
    let sources = [fields.as_slice(), group.path_columns.as_slice()].concat();
    refuse_duplicates("the column list and COLUMNS FROM PATH", sources.iter())?;
    refuse_duplicates("SET", group.mappings.iter().map(|mapping| &mapping.column))?;
    for v1::ColumnMapping { column, expression } in &group.mappings {
        if !is_assignable(schema, &options, column) {
            return Err(Error::invalid(format!("SET assigns '{column}', which is not a column of the table")));
        }
        let value = match assigned(expression, &sources).context(|| format!("SET {column}"))? {
            Assigned::Copy(name) => match constant(&name) {
                Some((_, value)) => Assigned::Constant(value.clone()),
                None => Assigned::Copy(name),
            },
            other => other,
        };
        options.assigned.push((column.clone(), value));
    }
    // The first assignment to a column wins, so SET overrides the path columns.
    let loaded = constants.iter().filter(|(name, _)| schema.index_of(name).is_some());
    options.assigned.extend(loaded.map(|(name, value)| (name.clone(), Assigned::Constant(value.clone()))));
    // Leave `columns` unset for Parquet unless the clause lists them, so that the file may omit table columns.
    let needs_list = !group.columns.is_empty() || (!constants.is_empty() && options.format != Format::Parquet);
    options.columns = needs_list.then_some(fields);
    options.constants = constants;
    Ok((options, extras))
}

fn refuse_duplicates<'a>(clause: &str, names: impl Iterator<Item = &'a String>) -> Result<()> {
    let mut seen = std::collections::HashSet::new();
    match names.into_iter().find(|name| !seen.insert(name.to_ascii_lowercase())) {
        Some(name) => Err(Error::invalid(format!("column '{name}' appears twice in {clause}"))),
        None => Ok(()),
    }
}

/// The format and compression that a name such as `rows.json.gz` implies.
fn suffixes(path: &str) -> (Option<&'static str>, Option<&'static str>) {
    let strip = |name: &str, known: &[&'static str]| {
        let (rest, suffix) = name.rsplit_once('.')?;
        known.iter().find(|known| known.eq_ignore_ascii_case(suffix)).map(|known| (rest.to_owned(), *known))
    };
    let compression = strip(path, &COMPRESSED);
    let format = strip(compression.as_ref().map_or(path, |(rest, _)| rest), &FORMATS);
    (format.map(|(_, name)| name), compression.map(|(_, name)| name))
}

/// The value of the innermost directory named `column=value`, which Hive, Spark and Arrow percent-encode; `None` is NULL.
fn path_value(path: &str, column: &str) -> Result<Option<String>> {
    let mut directories = path.rsplit('/').skip(1).filter_map(|directory| directory.split_once('='));
    let (_, value) = directories.find(|(name, _)| name.eq_ignore_ascii_case(column)).ok_or_else(|| {
        Error::invalid(format!("COLUMNS FROM PATH needs a directory named '{column}=<value>' in the path"))
    })?;
    let decoded = percent_encoding::percent_decode_str(value).decode_utf8();
    Ok((value != HIVE_NULL).then(|| decoded.map_or_else(|_| value.to_owned(), String::from)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::stream::options::Compression;
    use crate::tablet::testing::schema;
    use coffer_stdx::ErrorKind;

    fn of_file(group: &v1::FileGroup, schema: &Schema, file: &v1::SourceFile) -> Result<Options> {
        super::of_file(group, schema, file).map(|(options, _)| options)
    }

    fn file(path: &str) -> v1::SourceFile {
        v1::SourceFile { location: "s3://b/".to_owned(), path: path.to_owned(), bytes: 1 }
    }

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn with_option(name: &str, value: &str) -> v1::FileGroup {
        v1::FileGroup { options: [(name.to_owned(), value.to_owned())].into(), ..Default::default() }
    }

    fn with_mapping(column: &str, expression: &str) -> v1::FileGroup {
        let mapping = v1::ColumnMapping { column: column.to_owned(), expression: expression.to_owned() };
        v1::FileGroup { mappings: vec![mapping], ..Default::default() }
    }

    #[test]
    fn the_suffix_selects_format_and_compression_unless_the_clause_does() {
        let read = |group: &v1::FileGroup, path| {
            let options = of_file(group, &schema(), &file(path)).unwrap();
            (options.format, options.compression)
        };
        let plain = v1::FileGroup::default();
        assert_eq!(read(&plain, "a.snappy.PARQUET"), (Format::Parquet, Compression::Plain));
        assert_eq!(read(&plain, "a.parquet/000000_0"), (Format::Csv, Compression::Plain));
        assert!(matches!(read(&plain, "a.json.gz"), (Format::Json(_), Compression::Gzip)));
        assert_eq!(read(&with_option("format", "csv"), "a.json.zst"), (Format::Csv, Compression::Zstd));
        assert_eq!(read(&with_option("compress_type", "plain"), "a.gz"), (Format::Csv, Compression::Plain));
    }

    #[test]
    fn the_zone_of_the_session_is_only_a_default() {
        let mut group = with_option("timezone", "+02:00");
        assert!(of_file(&group, &schema(), &file("a")).unwrap().timezone_is_explicit);
        group.options.insert(SESSION_TIMEZONE.to_owned(), String::new());
        assert!(!of_file(&group, &schema(), &file("a")).unwrap().timezone_is_explicit);
    }

    #[test]
    fn path_columns_come_from_the_innermost_directory() {
        let group = v1::FileGroup { path_columns: names(&["id"]), ..Default::default() };
        let read = |path| of_file(&group, &schema(), &file(path));
        let options = read("id=1/ID=2/id=3.csv").unwrap();
        assert_eq!(options.assigned, [("id".to_owned(), Assigned::Constant(Some("2".to_owned())))]);
        assert!(!options.columns.unwrap().contains(&"id".to_owned()));
        assert_eq!(read("id=__HIVE_DEFAULT_PARTITION__/a").unwrap().assigned[0].1, Assigned::Constant(None));
        for (written, value) in [("Z%C3%BCrich%2Fa+b", "Zürich/a+b"), ("50%", "50%"), ("%ff", "%ff")] {
            assert_eq!(path_value(&format!("/id={written}/a"), "id").unwrap().as_deref(), Some(value));
        }
        assert_eq!(read("id=1/a.parquet").unwrap().columns, None);
        assert!(read("xid=1/a").unwrap_err().message().contains("'id=<value>'"));
    }

    #[test]
    fn check_reports_unsupported_clauses() {
        let listed_twice =
            v1::FileGroup { columns: names(&["id"]), path_columns: names(&["ID"]), ..Default::default() };
        for (group, path, kind, word) in [
            (v1::FileGroup::default(), "*.orc", ErrorKind::NotSupported, "orc"),
            (v1::FileGroup::default(), "*.csv.bz2", ErrorKind::NotSupported, "bz2"),
            (with_option("where", "id = 1 or id = 2"), "*", ErrorKind::NotSupported, "or id"),
            (with_option("where", "tmp = 1"), "*", ErrorKind::NotSupported, "tmp"),
            (with_mapping("id", "to_bitmap(id)"), "*", ErrorKind::NotSupported, "to_bitmap"),
            (with_mapping("other", "1"), "*", ErrorKind::Invalid, "other"),
            (listed_twice, "*", ErrorKind::Invalid, "twice"),
        ] {
            let error = check(&v1::FileGroup { files: vec![file(path)], ..group }, &schema()).unwrap_err();
            assert!(error.kind() == kind && error.message().contains(word), "{word}: {error}");
        }
        check(&v1::FileGroup { files: vec![file("*")], ..with_mapping("id", "id + 1") }, &schema()).unwrap();
    }
}
