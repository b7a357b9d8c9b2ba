//! Converts JSON documents to batches of complete rows. Invalid documents are rejected and counted.

use super::split::{Frame, Splitter};
use super::value::{Value, document, elements, members};
use crate::limits::{PARSE_BYTES, PARSE_ROWS};
use crate::load::rejects::{Rejects, with_line};
use crate::load::stream::delete_sign::{self, Signs};
use crate::load::stream::hints;
use crate::load::stream::json_syntax::path::Path;
use crate::load::stream::options::{DELETE_SIGN, Format, Json, Options};
use crate::load::stream::sniff::{self, Sample};
use crate::load::stream::text::{Refusal, Rules, Source, default_of, push_row};
use arrow::array::RecordBatch;
use coffer_stdx::{Error, Result};
use coffer_table::{BatchBuilder, Schema};
use std::borrow::Cow;
use std::sync::Arc;

/// Turns one file into batches.
#[derive(Debug)]
pub struct JsonParser {
    splitter: Splitter,
    sample: Sample,
    schema: Arc<Schema>,
    builder: BatchBuilder,
    signs: Signs,
    rules: Rules,
    json: Json,
    /// The field names of a row.
    names: Vec<String>,
    /// For each field, the value to use if a row omits it: the column's default.
    defaults: Vec<Option<String>>,
    /// Indexes of the fields that are loaded into JSON columns. Each is appended to the row again, as JSON text.
    as_json: Vec<usize>,
    /// Whether each document that `splitter` yields holds an array of rows rather than one row.
    nested: bool,
    total: u64,
    rejects: Rejects,
}

impl JsonParser {
    pub fn new(schema: Arc<Schema>, options: &Options) -> Result<JsonParser> {
        let Format::Json(mut json) = options.format.clone() else {
            return Err(Error::bug("a parser of JSON for another format"));
        };
        let mut names = delete_sign::positional_fields(&schema, options);
        if let Some(paths) = &json.paths {
            if paths.len() > names.len() || (options.columns.is_some() && paths.len() != names.len()) {
                let (paths, names) = (paths.len(), names.len());
                return Err(Error::invalid(format!("jsonpaths has {paths} paths for {names} columns")));
            }
            names.truncate(paths.len());
        }
        // With `hidden_columns`, the sign is read even if `columns` or `jsonpaths` leave it out.
        let by_name = options.columns.is_none() && json.paths.is_none();
        for sign in delete_sign::names(&schema, options) {
            let is_announced = options.hidden_delete_sign && sign == DELETE_SIGN;
            if (by_name || is_announced) && !names.iter().any(|name| name.eq_ignore_ascii_case(sign)) {
                names.push(sign.to_owned());
                if let Some(paths) = &mut json.paths {
                    paths.push(Path::parse(&format!("$.{sign}"))?);
                }
            }
        }
        let frame = match (json.by_line, json.strip_outer_array && json.root.is_none()) {
            (true, _) => Frame::Lines,
            (false, true) => Frame::Elements,
            (false, false) => Frame::Whole,
        };
        let mut rules = Rules::new(&schema, options, &names)?;
        let mut as_json = Vec::new();
        for (column, source) in schema.columns.iter().zip(&mut rules.sources) {
            if let (true, Source::Field(at)) = (column.kind.is_json(), source) {
                as_json.push(std::mem::replace(at, names.len() + as_json.len()));
            }
        }
        let clock = options.clock()?;
        let absent = names.iter().map(|name| default_of(&schema, name, clock)).collect();
        Ok(JsonParser {
            splitter: Splitter::new(frame),
            sample: Sample::new(),
            builder: BatchBuilder::new(&schema).in_zone(clock.zone()),
            rules,
            nested: json.strip_outer_array && frame != Frame::Elements,
            json,
            names,
            defaults: absent,
            as_json,
            schema,
            signs: Signs::default(),
            total: 0,
            rejects: Rejects::default(),
        })
    }

    /// Parse the next chunk of the file; full batches go to `emit`.
    pub fn feed(&mut self, chunk: &[u8], emit: impl FnMut(RecordBatch) -> Result<()>) -> Result<()> {
        self.splitter.feed(chunk);
        if self.sample.fill(chunk) { self.drain(emit) } else { Ok(()) }
    }

    /// End the file and pass the last batch to `emit`. Returns the total row count and the rejected rows.
    pub fn finish(mut self, mut emit: impl FnMut(RecordBatch) -> Result<()>) -> Result<(u64, Rejects)> {
        self.splitter.finish();
        self.drain(&mut emit)?;
        if self.builder.rows() > 0 {
            emit(self.signs.attach(self.builder.finish()?)?)?;
        }
        Ok((self.total, self.rejects))
    }

    fn drain(&mut self, mut emit: impl FnMut(RecordBatch) -> Result<()>) -> Result<()> {
        if let Some(sample) = self.sample.take() {
            sniff::check(&sample, "JSON", b"{}[]\":,\n")?;
        }
        while let Some((number, bytes)) = self.splitter.next_document()? {
            let shape = Shape {
                json: &self.json,
                names: &self.names,
                defaults: &self.defaults,
                as_json: &self.as_json,
                rules: &self.rules,
                nested: self.nested,
            };
            let reason = |why: &str, hint| hints::append(with_line(&format!("document {number}: {why}"), bytes), hint);
            let found = std::str::from_utf8(bytes).map_err(|_| Error::invalid("not UTF-8"));
            let rows = found.and_then(|text| shape.rows(text)).unwrap_or_else(|error| vec![Err(error)]);
            self.total += rows.len() as u64;
            for row in rows {
                let row = match row {
                    Ok(row) => row,
                    Err(error) => {
                        self.rejects.add(|| reason(error.message(), hints::for_document(bytes, self.json.by_line)));
                        continue;
                    }
                };
                let (schema, field) = (&self.schema, |at: usize| row.fields[at].as_deref());
                let complete = |is_delete| match row.unsupplied {
                    Some(column) if is_delete => Err(Refusal::IncompleteDelete { column }),
                    _ => Ok(is_delete),
                };
                match push_row(&mut self.builder, &self.rules, 0..schema.columns.len(), field).and_then(complete) {
                    Ok(is_delete) => self.signs.end_row(&mut self.builder, is_delete),
                    Err(refusal) => {
                        self.builder.abandon_row();
                        self.rejects.add(|| reason(&refusal.describe(schema, field), refusal.hint(schema, field)));
                    }
                }
            }
            if self.builder.rows() >= PARSE_ROWS || self.builder.bytes() >= PARSE_BYTES {
                emit(self.signs.attach(self.builder.finish()?)?)?;
            }
        }
        Ok(())
    }
}

/// Describes how to extract rows from a document.
struct Shape<'a> {
    json: &'a Json,
    names: &'a [String],
    defaults: &'a [Option<String>],
    as_json: &'a [usize],
    rules: &'a Rules,
    nested: bool,
}

struct Row<'t> {
    /// As text; `None` is NULL.
    fields: Vec<Option<Cow<'t, [u8]>>>,
    /// A column that the object lacks, and would need if it is a delete.
    unsupplied: Option<usize>,
}

impl Shape<'_> {
    /// The rows of a document. The outer error applies to the whole document, the inner ones to single rows.
    fn rows<'t>(&self, text: &'t str) -> Result<Vec<Result<Row<'t>>>> {
        let mut at = document(text)?;
        if let Some(root) = &self.json.root {
            at = root.find(&at)?.ok_or_else(|| Error::invalid("there is nothing at json_root"))?;
        }
        if !self.nested {
            return Ok(vec![self.row(at)]);
        }
        match at {
            Value::Array(text) => Ok(elements(text)?.into_iter().map(|element| self.row(element)).collect()),
            _ => Err(Error::invalid("strip_outer_array is set, but this is no array")),
        }
    }

    fn row<'t>(&self, document: Value<'t>) -> Result<Row<'t>> {
        let Value::Object(text) = document else {
            let hint =
                if matches!(document, Value::Array(_)) { "; set strip_outer_array for an array of rows" } else { "" };
            return Err(Error::invalid(format!("a row must be a JSON object{hint}")));
        };
        let found: Vec<Option<Value<'t>>> = if let Some(paths) = &self.json.paths {
            let document = Value::Object(text);
            paths.iter().map(|path| path.find(&document)).collect::<Result<_>>()?
        } else {
            let members = members(text)?;
            let value = |name: &String| {
                let exact = members.iter().find(|(known, _)| known == name);
                exact.or_else(|| members.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)))
            };
            self.names.iter().map(|name| value(name).map(|(_, value)| value.clone())).collect()
        };
        let is_sign =
            |at: usize| self.rules.markers.iter().any(|sign| matches!(sign, Source::Field(field) if *field == at));
        if found.iter().enumerate().all(|(at, value)| value.is_none() || is_sign(at)) {
            return Err(Error::invalid(match self.json.paths {
                Some(_) => "no path in jsonpaths matches this object; check jsonpaths and json_root",
                None => "no key of this object matches a column; set json_root, jsonpaths or columns",
            }));
        }
        let unsupplied = self.rules.unsupplied_in(|at| matches!(found.get(at), Some(None)));
        let as_json: Vec<_> = self.as_json.iter().map(|at| self.json_field(*at, found[*at].clone())).collect();
        let fields = found.into_iter().enumerate().map(|(at, value)| self.field(at, value)).chain(as_json).collect();
        Ok(Row { fields, unsupplied })
    }

    /// The text to load into a JSON column. A string is encoded as a JSON string, unless it holds a serialized object
    /// or array, which is how Doris connectors send JSON values.
    fn json_field<'t>(&self, at: usize, found: Option<Value<'t>>) -> Option<Cow<'t, [u8]>> {
        let is_serialized = |text: &str| {
            text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
        };
        match found {
            Some(Value::Text(text)) if !is_serialized(&text) => {
                Some(Cow::Owned(serde_json::Value::from(text).to_string().into_bytes()))
            }
            other => self.field(at, other),
        }
    }

    fn field<'t>(&self, at: usize, found: Option<Value<'t>>) -> Option<Cow<'t, [u8]>> {
        match found {
            None => self.defaults[at].clone().map(|text| Cow::Owned(text.into_bytes())),
            Some(Value::Null) => None,
            Some(Value::Plain(text) | Value::Object(text) | Value::Array(text)) => Some(Cow::Borrowed(text.as_bytes())),
            Some(Value::Text(Cow::Borrowed(text))) => Some(Cow::Borrowed(text.as_bytes())),
            Some(Value::Text(Cow::Owned(text))) => Some(Cow::Owned(text.into_bytes())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tablet::testing::schema;
    use arrow::util::display::array_value_to_string;

    /// Parse `text`. Returns the rows as `id/name`, the total row count and the reasons for rejected rows.
    fn load(headers: &[(&str, &str)], text: &str) -> Result<(Vec<String>, u64, String)> {
        let header = |name: &str| match name {
            "format" => Some(&b"json"[..]),
            _ => headers.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_bytes()),
        };
        let options = Options::parse(header)?;
        let mut schema = schema();
        schema.columns[1].default = Some("none".to_owned());
        let mut parser = JsonParser::new(Arc::new(schema), &options)?;
        let mut rows = Vec::new();
        let mut emit = |batch: RecordBatch| {
            let value = |column: usize, row| array_value_to_string(batch.column(column), row).unwrap();
            rows.extend((0..batch.num_rows()).map(|row| format!("{}/{}", value(0, row), value(1, row))));
            Ok(())
        };
        for chunk in text.as_bytes().chunks(7) {
            parser.feed(chunk, &mut emit)?;
        }
        let (total, rejects) = parser.finish(&mut emit)?;
        Ok((rows, total, rejects.text()))
    }

    #[test]
    fn lines_and_arrays_of_objects() {
        let lines = "{\"id\": 1, \"name\": \"a\"}\n{\"NAME\": null, \"id\": \"2\", \"more\": [1]}\n{\"id\": 3}\n";
        let wanted = ["1/a", "2/", "3/none"];
        assert_eq!(load(&[], lines).unwrap().0, wanted);
        assert_eq!(load(&[("read_json_by_line", "true")], lines).unwrap().0, wanted);
        let array = format!("[{}]", lines.trim().replace('\n', ",\n"));
        let outer = ("strip_outer_array", "true");
        assert_eq!(load(&[outer], &array).unwrap().0, wanted);
        let both = [outer, ("read_json_by_line", "true")];
        assert_eq!(
            load(&both, "[{\"id\": 1}, {\"id\": 2}]\n[{\"id\": 3}]\n[]").unwrap().0,
            ["1/none", "2/none", "3/none"]
        );
        let whole = ("read_json_by_line", "false");
        assert_eq!(load(&[whole], "{\n\"id\":\n7}\n").unwrap().0, ["7/none"]);
    }

    #[test]
    fn paths_and_roots() {
        let text = r#"{"data": {"rows": [{"i": {"d": [5, 6]}, "n": {"x": 1}}, {"i": {"d": [7]}}]}}"#;
        let headers = [
            ("strip_outer_array", "true"),
            ("read_json_by_line", "true"),
            ("json_root", "$.data.rows"),
            ("jsonpaths", r#"["$.i.d[0]", "$.n"]"#),
        ];
        assert_eq!(load(&headers, text).unwrap().0, [r#"5/{"x": 1}"#, "7/none"]);
        let renamed = [("jsonpaths", "[\"$.a\", \"$.b\", \"$.c\"]"), ("columns", "name, unused, id")];
        assert_eq!(load(&renamed, "{\"a\": \"x\", \"b\": 9, \"c\": 4}").unwrap().0, ["4/x"]);
        let few = load(&[("jsonpaths", "[\"$.a\"]"), ("columns", "id, name")], "{}").unwrap_err();
        assert!(few.message().contains("1 paths for 2 columns"), "{few}");
        assert!(load(&[("json_root", "$.x")], "{\"id\": 1}").unwrap().2.contains("nothing at json_root"));
    }

    #[test]
    fn invalid_rows_are_counted_and_explained() {
        let text = "{\"id\": 1.5}\n{\"id\": 1\n[1]\n{\"name\": \"x\"}\n{\"id\": 2, \"name\": \"123456789012345678901\"}\n{\"id\": 3}\n";
        let (rows, total, reasons) = load(&[], text).unwrap();
        assert_eq!((rows, total), (vec!["3/none".to_owned()], 6));
        for part in [
            "document 1: column 'id': '1.5' is not a value of type int. src line [{\"id\": 1.5}]",
            "document 2: not JSON: a closing bracket expected at byte 8",
            "document 3: a row must be a JSON object; set strip_outer_array",
            "document 4: column 'id': NULL is not allowed",
            "21 bytes, 20 are allowed",
        ] {
            assert!(reasons.contains(part), "{part} not in {reasons}");
        }
    }
}
