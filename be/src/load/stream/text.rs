//! Converts the records of a text file to batches of complete rows. Invalid records are rejected and counted.

use super::csv::{Reader, Record};
use super::delete_sign::{self, Need, Signs};
use super::expression::{Clock, Expression, Problem};
use super::first_lines::{check_first_row, check_header, check_not_json, is_names, is_quoted, is_reordered};
use super::hints;
use super::options::{Assigned, Extras, Options, Shape};
use super::sniff::{self, Sample};
use crate::limits::{PARSE_BYTES, PARSE_ROWS};
use crate::load::rejects::{Rejects, with_line};
use arrow::array::RecordBatch;
use coffer_stdx::{Error, Result};
use coffer_table::text::Misfit;
use coffer_table::{BatchBuilder, ColumnType, Schema};
use std::borrow::Cow;
use std::sync::Arc;

const ONLY_SEPARATORS: &str = "a line of only separators was loaded as a row of NULLs and empty strings; remove such \
                               lines, or exclude them with where";
const SPACES: &str = "every separator is followed by a space, which was loaded as part of the next field; set \
                      trim_space:true to remove such spaces";
const OTHER_ORDER: &str = "the header has the columns in another order than the table, but fields were loaded by \
                           position; list the file's order in columns";

/// Where the values of a table column come from.
#[derive(Debug)]
pub enum Source {
    /// A field of the file, by position.
    Field(usize),
    /// The column's DEFAULT, or a constant from the load's options; `None` is NULL.
    Default(Option<String>),
    /// Computed from fields of the file.
    Computed(Expression),
}

/// The source of each table column, given the file's columns. File columns that the table lacks are skipped;
/// assignments in `options` take precedence.
pub fn sources(schema: &Schema, file_columns: &[String], options: &Options) -> Result<Vec<Source>> {
    let (assigned, clock) = (&options.assigned, options.clock()?);
    let known = |name: &&String| schema.index_of(name).is_some();
    if assigned.is_empty() && !file_columns.iter().any(|name| known(&name)) {
        return Err(Error::invalid(format!("columns '{}' names no column of the table", file_columns.join(", "))));
    }
    if let Some((unknown, _)) = assigned.iter().find(|(name, _)| !is_assignable(schema, options, name)) {
        return Err(Error::invalid(format!("columns sets '{unknown}', which is no column of the table")));
    }
    let only_deletes = signs(schema, file_columns, options)?
        .iter()
        .any(|sign| matches!(sign, Source::Default(Some(text)) if delete_sign::parse(text.as_bytes()) == Some(true)));
    let source = |column: &coffer_table::Column| match source_of(&column.name, file_columns, options)? {
        Some(source) => Ok(source),
        None if only_deletes || column.default.is_some() || column.nullable => {
            Ok(Source::Default(column.default_at(clock.now())))
        }
        None => Err(Error::invalid(format!(
            "column '{}' is not in the file and has neither a default nor NULL",
            column.name
        ))),
    };
    schema.columns.iter().map(source).collect()
}

/// Whether `name` is a table column or a delete sign.
pub(crate) fn is_assignable(schema: &Schema, options: &Options, name: &str) -> bool {
    schema.index_of(name).is_some() || delete_sign::names(schema, options).any(|sign| sign.eq_ignore_ascii_case(name))
}

fn signs(schema: &Schema, file_columns: &[String], options: &Options) -> Result<Vec<Source>> {
    delete_sign::names(schema, options).filter_map(|name| source_of(name, file_columns, options).transpose()).collect()
}

/// The assignment to `name`, or else the field of that name.
fn source_of(name: &str, file_columns: &[String], options: &Options) -> Result<Option<Source>> {
    let field = |wanted: &str| {
        let exact = file_columns.iter().position(|name| name == wanted);
        exact.or_else(|| file_columns.iter().position(|name| name.eq_ignore_ascii_case(wanted))).map(Source::Field)
    };
    let Some((_, assigned)) = options.assigned.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) else {
        return Ok(field(name));
    };
    Ok(Some(match assigned {
        Assigned::Constant(value) => Source::Default(value.clone()),
        Assigned::Computed(text) => {
            Source::Computed(Expression::with_constants(text, file_columns, &options.constants, options.clock()?)?)
        }
        Assigned::Copy(from) => field(from)
            .ok_or_else(|| Error::invalid(format!("column '{name}' takes '{from}', which is not in the file")))?,
    }))
}

/// The rules that convert a record to a row.
#[derive(Debug)]
pub(super) struct Rules {
    pub(super) sources: Vec<Source>,
    /// The values that may mark the record as a delete.
    pub(super) markers: Vec<Source>,
    can_delete: bool,
    /// What a delete needs of each table column.
    needs: Vec<Need>,
    /// A column that a delete must supply, and that is neither in the file nor assigned.
    unsupplied: Option<usize>,
    /// The expected number of fields per record.
    width: usize,
    /// Whether an invalid value of a nullable column becomes NULL.
    lenient: bool,
    /// Per table column, whether an empty field is NULL: in nullable non-text, non-binary columns, unless strict.
    blank_is_null: Vec<bool>,
    /// Per table column, whether it is of a text or binary type.
    is_text: Vec<bool>,
}

impl Rules {
    pub(super) fn new(schema: &Schema, options: &Options, names: &[String]) -> Result<Rules> {
        let is_text = |kind: ColumnType| kind.is_text() || matches!(kind, ColumnType::Binary { .. });
        let blank =
            |column: &coffer_table::Column| column.nullable && !is_text(column.kind) && options.strict != Some(true);
        let needs: Vec<Need> = (0..schema.columns.len()).map(|at| delete_sign::need(schema, options, at)).collect();
        let unsupplied = schema.columns.iter().zip(&needs).position(|(column, need)| {
            *need == Need::Supplied && matches!(source_of(&column.name, names, options), Ok(None))
        });
        Ok(Rules {
            sources: sources(schema, names, options)?,
            markers: signs(schema, names, options)?,
            can_delete: schema.model.replaces_rows(),
            needs,
            unsupplied,
            width: names.len(),
            lenient: options.strict == Some(false),
            blank_is_null: schema.columns.iter().map(blank).collect(),
            is_text: schema.columns.iter().map(|column| is_text(column.kind)).collect(),
        })
    }

    /// A column that a delete must supply, and whose field is absent from a record.
    pub(super) fn unsupplied_in(&self, is_absent: impl Fn(usize) -> bool) -> Option<usize> {
        self.sources
            .iter()
            .zip(&self.needs)
            .position(|(source, need)| *need == Need::Supplied && matches!(source, Source::Field(at) if is_absent(*at)))
    }
}

/// The DEFAULT of the column `name`, evaluated at the time of `clock`.
pub(super) fn default_of(schema: &Schema, name: &str, clock: Clock) -> Option<String> {
    schema.index_of(name).and_then(|at| schema.columns[at].default_at(clock.now()))
}

/// Turns one file into batches.
#[derive(Debug)]
pub struct TextParser {
    reader: Reader,
    shape: Shape,
    sample: Sample,
    /// The expected fields of a record.
    names: Vec<String>,
    /// Whether `names` comes from the `columns` header.
    names_are_explicit: bool,
    /// The header's names are quoted, but no option says to remove quotes.
    undeclared_quotes: bool,
    /// Whether every separator so far is followed by a space; `None` before the first.
    is_spaced: Option<bool>,
    schema: Arc<Schema>,
    builder: BatchBuilder,
    signs: Signs,
    rules: Rules,
    total: u64,
    rejects: Rejects,
}

impl TextParser {
    pub fn new(schema: Arc<Schema>, options: &Options) -> Result<TextParser> {
        let file_columns = delete_sign::positional_fields(&schema, options);
        Ok(TextParser {
            reader: Reader::with_columns(options.shape.clone(), &file_columns),
            shape: options.shape.clone(),
            sample: Sample::new(),
            undeclared_quotes: false,
            is_spaced: None,
            builder: BatchBuilder::new(&schema).in_zone(options.clock()?.zone()),
            rules: Rules::new(&schema, options, &file_columns)?,
            names_are_explicit: options.columns.is_some(),
            names: file_columns,
            schema,
            signs: Signs::default(),
            total: 0,
            rejects: Rejects::default(),
        })
    }

    pub(super) fn with_extras(mut self, extras: Extras) -> TextParser {
        self.reader.trim_space = extras.trim_space;
        self
    }

    /// Parse the next chunk of the file; full batches go to `emit`.
    pub fn feed(&mut self, chunk: &[u8], emit: impl FnMut(RecordBatch) -> Result<()>) -> Result<()> {
        self.reader.feed(chunk);
        if self.sample.fill(chunk) { self.drain(emit) } else { Ok(()) }
    }

    /// End the file and pass the last batch to `emit`. Returns the total row count and the rejected rows.
    pub fn finish(mut self, mut emit: impl FnMut(RecordBatch) -> Result<()>) -> Result<(u64, Rejects)> {
        self.reader.finish();
        self.drain(&mut emit)?;
        if self.total == 0 {
            check_header(self.reader.header(), &self.names, &self.schema)?;
        }
        if self.is_spaced == Some(true) {
            self.rejects.warn(SPACES);
        }
        if self.builder.rows() > 0 {
            emit(self.signs.attach(self.builder.finish()?)?)?;
        }
        Ok((self.total, self.rejects))
    }

    fn drain(&mut self, mut emit: impl FnMut(RecordBatch) -> Result<()>) -> Result<()> {
        if let Some(sample) = self.sample.take() {
            sniff::check(&sample, "CSV", &[self.shape.separator.as_slice(), &self.shape.delimiter].concat())?;
            check_not_json(&sample, self.names.len())?;
        }
        let mut looked = 0;
        while let Some(record) = self.reader.next_record()? {
            if record.width() == 1 && self.names.len() > 1 && record.line.iter().all(|byte| *byte == b' ') {
                continue;
            }
            if self.total == 0 && !record.header.is_empty() {
                check_header(record.header, &self.names, &self.schema)?;
                check_first_row(&record, &self.names)?;
                if !self.names_are_explicit && is_reordered(record.header, &self.names) {
                    self.rejects.warn(OTHER_ORDER);
                }
                let declared = self.shape.enclose.is_some() || self.shape.trim_double_quotes;
                self.undeclared_quotes = !declared && record.header.iter().all(|name| is_quoted(name.as_bytes()));
            }
            self.total += 1;
            if self.is_spaced != Some(false) {
                self.is_spaced = record.has_spaces_after_separators().or(self.is_spaced);
            }
            match row(&mut self.builder, &record, &self.rules, self.undeclared_quotes) {
                Ok(is_delete) => {
                    self.signs.end_row(&mut self.builder, is_delete);
                    let separators = record.width() - usize::from(record.last_separator.is_none());
                    if record.line.len() == separators * self.shape.separator.len() {
                        self.rejects.warn(ONLY_SEPARATORS);
                    }
                }
                Err(refusal) => {
                    self.builder.abandon_row();
                    self.rejects.add(|| {
                        let field = |at| record.field(at);
                        let hint = hint(&refusal, &record, &self.shape, &self.names);
                        let reason = with_line(&refusal.describe(&self.schema, field), record.line);
                        hints::append(reason, hint.or_else(|| refusal.hint(&self.schema, field)))
                    });
                }
            }
            looked += 1;
            // Counting bytes is slower than counting rows, so do it only every 64 records.
            if self.builder.rows() >= PARSE_ROWS || (looked % 64 == 0 && self.builder.bytes() >= PARSE_BYTES) {
                emit(self.signs.attach(self.builder.finish()?)?)?;
            }
        }
        Ok(())
    }
}

/// A hint about a wrong option, guessed from the structure of a rejected line.
fn hint(refusal: &Refusal, record: &Record<'_>, shape: &Shape, names: &[String]) -> Option<String> {
    let header: Vec<&str> = record.header.iter().map(|name| name.trim_matches('"')).collect();
    let position = |name: &String| header.iter().position(|field| field.eq_ignore_ascii_case(name));
    let differs = is_reordered(record.header, names)
        || (header.len() != names.len() && names.iter().any(|name| position(name).is_some()));
    match refusal {
        _ if differs && header.len() == record.width() => Some(
            "fields are loaded by position, and the header has other columns or another order; list them in columns"
                .to_owned(),
        ),
        Refusal::Width { found, wanted } => Some(hints::for_width(record.line, shape, *found, *wanted)),
        Refusal::StrayQuote => Some("if the file escapes quotes with a backslash, set escape:\\".to_owned()),
        _ if is_names(record, names) => {
            Some("the line is a header; set format:csv_with_names, and skip_lines for any lines above it".to_owned())
        }
        Refusal::Field { source: Some(at), .. } if shape.enclose.is_none() => {
            record.field(*at).filter(|field| is_quoted(field)).map(|_| hints::QUOTES.to_owned())
        }
        _ => None,
    }
}

pub(super) enum Refusal {
    Delete,
    IncompleteDelete { column: usize },
    InvalidSign,
    SignComputation(Problem),
    StrayQuote,
    NoLastSeparator,
    UndeclaredQuotes,
    Width { found: usize, wanted: usize },
    Field { column: usize, source: Option<usize>, misfit: Misfit },
    ComputedValue { column: usize, text: String, misfit: Misfit },
    Computation { column: usize, problem: Problem },
}

impl Refusal {
    fn is_of_null(&self) -> bool {
        matches!(
            self,
            Refusal::Field { misfit: Misfit::Null, .. } | Refusal::ComputedValue { misfit: Misfit::Null, .. }
        )
    }

    /// A hint on how to load the rejected value.
    pub(super) fn hint<'f>(&self, schema: &Schema, field: impl Fn(usize) -> Option<&'f [u8]>) -> Option<String> {
        match self {
            Refusal::Field { column, source, misfit: Misfit::Value | Misfit::Encoding } => {
                hints::for_value(schema.columns[*column].kind, source.and_then(field)?)
            }
            _ => None,
        }
    }

    /// A one-sentence message for the user; `field` returns the record's fields.
    pub(super) fn describe<'f>(&self, schema: &Schema, field: impl Fn(usize) -> Option<&'f [u8]>) -> String {
        match self {
            Refusal::Delete => {
                "the row is marked as a delete, which needs a UNIQUE KEY or PRIMARY KEY table".to_owned()
            }
            Refusal::IncompleteDelete { column } => format!(
                "the delete lacks column '{}'; send the whole key, the sequence column and the columns that where tests",
                schema.columns[*column].name
            ),
            Refusal::SignComputation(Problem(why)) => format!("the delete sign: {why}"),
            Refusal::InvalidSign => "__op and __DORIS_DELETE_SIGN__ must be 0 (upsert) or 1 (delete)".to_owned(),
            Refusal::StrayQuote => "an enclosed field contains a quote that is neither doubled nor escaped".to_owned(),
            Refusal::NoLastSeparator => {
                "the header and the first row end with a separator, but this row does not".to_owned()
            }
            Refusal::UndeclaredQuotes => {
                "the header and this row are quoted, and the quotes would be stored; set enclose:\"".to_owned()
            }
            Refusal::Width { found, wanted } => {
                let relation = if found < wanted { "less" } else { "more" };
                format!(
                    "actual column number in CSV file is {relation} than schema column number: {found}, expected {wanted}"
                )
            }
            Refusal::Field { column, source, misfit } => misfit.describe(schema, *column, source.and_then(field)),
            Refusal::ComputedValue { column, text, misfit } => misfit.describe(schema, *column, Some(text.as_bytes())),
            Refusal::Computation { column, problem: Problem(why) } => {
                format!("column '{}': {why}", schema.columns[*column].name)
            }
        }
    }
}

fn row(
    builder: &mut BatchBuilder,
    record: &Record<'_>,
    rules: &Rules,
    undeclared_quotes: bool,
) -> Result<bool, Refusal> {
    if record.stray_quote {
        return Err(Refusal::StrayQuote);
    }
    if record.last_separator == Some(false) {
        return Err(Refusal::NoLastSeparator);
    }
    if record.width() != rules.width {
        return Err(Refusal::Width { found: record.width(), wanted: rules.width });
    }
    let quoted = |source: &Source| matches!(source, Source::Field(at) if record.field(*at).is_some_and(is_quoted));
    if undeclared_quotes && rules.sources.iter().any(quoted) {
        return Err(Refusal::UndeclaredQuotes);
    }
    push_row(builder, rules, 0..rules.sources.len(), |at| record.field(at))
}

/// Appends the current row's values; the caller then finishes or abandons the row. `columns` gives the table column
/// index of each column in `builder`. Returns whether the row is a delete.
pub(super) fn push_row<'f>(
    builder: &mut BatchBuilder,
    rules: &Rules,
    columns: impl Iterator<Item = usize>,
    field_of: impl Fn(usize) -> Option<&'f [u8]>,
) -> Result<bool, Refusal> {
    let mut is_delete = false;
    for marker in &rules.markers {
        let sign = match marker {
            Source::Field(at) => delete_sign::parse(field_of(*at).unwrap_or_default()),
            Source::Default(text) => delete_sign::parse(text.as_deref().unwrap_or_default().as_bytes()),
            Source::Computed(expression) => {
                let value = expression.value(&|at| field_of(at).map(Cow::Borrowed));
                delete_sign::parse(value.map_err(Refusal::SignComputation)?.unwrap_or_default().as_bytes())
            }
        };
        is_delete |= sign.ok_or(Refusal::InvalidSign)?;
    }
    if is_delete && !rules.can_delete {
        return Err(Refusal::Delete);
    }
    if is_delete && let Some(column) = rules.unsupplied {
        return Err(Refusal::IncompleteDelete { column });
    }
    for (slot, column) in columns.enumerate() {
        let blank = |text: &&[u8]| rules.blank_is_null[column] && text.trim_ascii().is_empty();
        let compute = if rules.is_text[column] { Expression::text } else { Expression::value };
        let refusal = match &rules.sources[column] {
            Source::Field(field) => {
                let pushed = builder.push(slot, field_of(*field).filter(|text| !blank(text)));
                pushed.err().map(|misfit| Refusal::Field { column, source: Some(*field), misfit })
            }
            Source::Default(default) => {
                let pushed = builder.push(slot, default.as_deref().map(str::as_bytes));
                pushed.err().map(|misfit| Refusal::Field { column, source: None, misfit })
            }
            Source::Computed(expression) => match compute(expression, &|at| field_of(at).map(Cow::Borrowed)) {
                Err(problem) => Some(Refusal::Computation { column, problem }),
                Ok(made) => {
                    let pushed = builder.push(slot, made.as_deref().map(str::as_bytes).filter(|text| !blank(text)));
                    let text = made.unwrap_or_default();
                    pushed.err().map(|misfit| Refusal::ComputedValue { column, text, misfit })
                }
            },
        };
        let Some(refusal) = refusal else { continue };
        let is_replaced = match is_delete {
            // Even in lenient mode, an invalid key must not delete the row whose key is NULL.
            true => rules.needs[column] == Need::Nothing && delete_sign::push_placeholder(builder, slot),
            // In lenient mode the value becomes NULL, unless the column is NOT NULL.
            false => rules.lenient && !refusal.is_of_null() && builder.push(slot, None).is_ok(),
        };
        if !is_replaced {
            return Err(refusal);
        }
    }
    Ok(is_delete)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tablet::testing::schema;
    use arrow::array::Array;
    use arrow::util::pretty::pretty_format_batches;

    fn parse(headers: &[(&str, &str)], text: &str) -> Result<(u64, Rejects, String)> {
        let (options, extras) = Extras::parse_with_options(|name| {
            headers.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_bytes())
        })?;
        let mut schema = schema();
        schema.columns[1].default = Some("none".to_owned());
        let mut parser = TextParser::new(Arc::new(schema), &options)?.with_extras(extras);
        let mut batches = Vec::new();
        let mut emit = |batch| {
            batches.push(batch);
            Ok(())
        };
        parser.feed(text.as_bytes(), &mut emit)?;
        let (total, rejects) = parser.finish(&mut emit)?;
        Ok((total, rejects, pretty_format_batches(&batches).unwrap().to_string()))
    }

    #[test]
    fn typed_spaces_and_last_separators_are_understood_or_reported() {
        let (trim, quote, names) = (("trim_space", "true"), ("enclose", "\""), ("format", "csv_with_names"));
        // The file's headers and text; then the text of an equivalent plain file, the rejected rows and the warning.
        for (headers, text, same, rejected, warns) in [
            (vec![], "1, a\n2,\n", "1\t a\n2\t\n", 0, true),
            (vec![], "1, a\n2,b\n", "1\t a\n2\tb\n", 0, false),
            (vec![trim], " 1 , a b \n2, \\N\n", "1\ta b\n2\t\\N\n", 0, false),
            (vec![trim, quote], "1, \" a,b \" \n2,  c\n", "1\t a,b \n2\tc\n", 0, false),
            (vec![names], "id,name,\n1,a,\r\n2,,\n", "1\ta\n2\t\n", 0, false),
            (vec![("skip_lines", "1"), quote], "id,name,\n1,\"a\",\n", "1\ta\n", 0, false),
            (vec![names], "id,name,\n1,a,\n2,\n3,b\n4,c,d\n", "1\ta\n", 3, false),
            (vec![names], "id,name,\n1,a\n2,\n", "1\ta\n2\t\n", 0, false),
            (vec![names], "id,name\n1,a\n2,b,\n", "1\ta\n", 1, false),
            (vec![], "1,a,\n2,b\n", "2\tb\n", 1, false),
        ] {
            let (_, rejects, rows) = parse(&[&[("column_separator", ",")], &headers[..]].concat(), text).unwrap();
            let found = (rows, rejects.count(), rejects.warnings() == [SPACES]);
            assert_eq!(found, (parse(&[], same).unwrap().2, rejected, warns), "{text:?}");
        }
    }

    #[test]
    fn invalid_rows_are_counted_and_explained() {
        let (total, rejects, rows) =
            parse(&[], "1\ta\nx\tb\n2\n3\tc\td\n\\N\te\n4\t\\N\n5\ttwenty characters and more\n").unwrap();
        assert_eq!((total, rejects.count()), (7, 5));
        assert!(rows.contains("| 1  | a") && rows.contains("| 4  |") && !rows.contains("| 3"), "{rows}");
        let text = rejects.text();
        for part in [
            "Reason: column 'id': 'x' is not a value of type int. src line [x\tb];",
            "is less than schema column number: 1, expected 2",
            "is more than schema column number: 3, expected 2",
            "column 'id': NULL is not allowed",
            "26 bytes, 20 are allowed",
        ] {
            assert!(text.contains(part), "{part} not in {text}");
        }
    }

    #[test]
    fn columns_reorder_skip_and_default() {
        let (_, _, rows) = parse(&[("columns", "name,unused,ID")], "a\tzzz\t7\n").unwrap();
        assert!(rows.contains("| 7  | a") && !rows.contains("zzz"), "{rows}");
        let (_, _, rows) = parse(&[("columns", "id")], "7\n").unwrap();
        assert!(rows.contains("| 7  | none"), "{rows}");
        assert!(parse(&[("columns", "name")], "a\n").unwrap_err().message().contains("column 'id'"));
        assert!(parse(&[("columns", "x,y")], "a\n").is_err());
    }

    #[test]
    fn columns_are_computed() {
        let headers = [("columns", "tmp, raw, id = tmp * 2, name = upper(trim(raw))")];
        let (total, rejects, rows) = parse(&headers, "7\t a \nx\tb\n0.5\tc\n0.25\td\n1\t\\N\n").unwrap();
        assert_eq!((total, rejects.count()), (5, 2));
        assert!(["| 14 | A", "| 1  | C", "| 2  |"].iter().all(|row| rows.contains(row)), "{rows}");
        let text = rejects.text();
        for part in ["column 'id': 'x' is no number", "column 'id': '0.5' is not a value of type int"] {
            assert!(text.contains(part), "{part} not in {text}");
        }
        let lenient = [("columns", "id, raw, name = lpad(raw, 21, 'x')"), ("strict_mode", "false")];
        let (_, rejects, rows) = parse(&lenient, "7\ta\n").unwrap();
        assert!(rejects.count() == 0 && rows.contains("| 7  |") && !rows.contains("xx"), "{rows}");
    }

    #[test]
    fn an_empty_numeric_field_is_null_or_rejected_with_a_clear_reason() {
        let load = |nullable, header: &[(&str, &str)]| {
            let options = Options::parse(|name| {
                header.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_bytes())
            })
            .unwrap();
            let mut schema = schema();
            (schema.columns[0].nullable, schema.columns[1].nullable) = (nullable, false);
            let mut parser = TextParser::new(Arc::new(schema), &options).unwrap();
            let mut rows = Vec::new();
            let mut emit = |batch: RecordBatch| {
                rows.extend(
                    (0..batch.num_rows()).map(|row| (batch.column(0).is_null(row), batch.column(1).is_null(row))),
                );
                Ok(())
            };
            parser.feed(b" \t\n", &mut emit).unwrap();
            let (_, rejects) = parser.finish(&mut emit).unwrap();
            (rows, rejects.text().trim().to_owned())
        };
        // An empty field of the text column stays an empty string.
        assert_eq!(load(true, &[]), (vec![(true, false)], String::new()));
        let (rows, reason) = load(false, &[]);
        assert!(rows.is_empty() && reason.contains("column 'id': the field is empty"), "{reason}");
        assert!(reason.contains("NULL is not allowed"), "{reason}");
        let (rows, reason) = load(true, &[("strict_mode", "true")]);
        assert!(rows.is_empty() && reason.contains("no value of type int"), "{reason}");
    }

    #[test]
    fn lenient_loads_turn_invalid_values_into_null_in_nullable_columns() {
        let (_, rejects, rows) = parse(&[("strict_mode", "false")], "1\ttwenty characters and more\nx\ta\n").unwrap();
        assert_eq!(rejects.count(), 1);
        assert!(rows.contains("| 1  | "), "{rows}");
        assert!(!rows.contains("twenty"), "{rows}");
    }
}
