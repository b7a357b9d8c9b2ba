//! Tests of parsing and printing nested values.

use super::*;
use crate::schema::Column;
use crate::text::{BatchBuilder, Misfit};
use crate::value::read_value;
use crate::{ColumnType, Model, Past, Schema};
use ColumnType::{Boolean, Date, DateTime, Decimal, Double, Int, String as Text, Varchar};
use proptest::prelude::*;

fn array(element: ColumnType) -> ColumnType {
    ColumnType::Nested(Nested::new(Container::Array(element)).unwrap())
}

fn map(key: ColumnType, value: ColumnType) -> ColumnType {
    ColumnType::Nested(Nested::new(Container::Map { key, value }).unwrap())
}

fn record(fields: &[(&str, ColumnType)]) -> ColumnType {
    let fields = fields.iter().map(|(name, kind)| StructField { name: (*name).to_owned(), kind: *kind }).collect();
    ColumnType::Nested(Nested::new(Container::Struct(fields)).unwrap())
}

fn printed(kind: ColumnType, text: &str) -> Option<String> {
    let value = read_value(&Column::new("c", kind), text).ok()?;
    assert_eq!(value.data_type(), &kind.arrow());
    serde_json::from_str::<serde_json::Value>(&format_json(&value, 0)).unwrap();
    Some(format(&value, 0))
}

#[test]
fn json_and_doris_literals_are_read_and_printed_as_doris_does() {
    let person = record(&[("a", Int), ("B", Text)]);
    for (kind, text, expected) in [
        (array(Int), " [1,2 , null,\"3\"] ", "[1, 2, null, 3]"),
        (array(Int), "[]", "[]"),
        (
            array(Text),
            r#"["a,]", 'it\'s', bare word, "null", NULL, "", {"k": [1]}]"#,
            r#"["a,]", "it's", "bare word", "null", null, "", "{\"k\": [1]}"]"#,
        ),
        (array(Text), r#"["\u00e9\ud83d\ude00\n\\"]"#, r#"["é😀\n\\"]"#),
        (array(array(Boolean)), "[[true,0],null,[]]", "[[1, 0], null, []]"),
        (array(Double), "[1.0, -0.5, 1e300, nan]", "[1, -0.5, 1e300, NaN]"),
        (array(Decimal { precision: 5, scale: 2 }), "[1, 1.005]", "[1.00, 1.01]"),
        (
            array(DateTime { scale: 3 }),
            "[2024-01-02 03:04:05, \"2024-01-02 03:04:05.5\"]",
            r#"["2024-01-02 03:04:05", "2024-01-02 03:04:05.500000"]"#,
        ),
        (map(Int, Date), r#"{"1":"2024-01-02", 2:null}"#, r#"{1:"2024-01-02", 2:null}"#),
        (map(Text, person), r#"{k:{"b":"x"}, "null":null}"#, r#"{"k":{"a":null, "B":"x"}, "null":null}"#),
        (person, r#"{1, "x"}"#, r#"{"a":1, "B":"x"}"#),
        (record(&[("m", map(Text, Int)), ("n", Int)]), r#"{{"k":1}, 2}"#, r#"{"m":{"k":1}, "n":2}"#),
        (person, "{}", r#"{"a":null, "B":null}"#),
    ] {
        assert_eq!(printed(kind, text).as_deref(), Some(expected), "{kind} {text}");
        assert_eq!(printed(kind, expected).as_deref(), Some(expected), "{kind} {expected}");
    }
}

#[test]
fn a_value_that_would_lose_data_is_refused() {
    let person = record(&[("a", Int), ("b", Text)]);
    for (kind, text) in [
        (array(Int), "[1, x]"),
        (array(Int), "[1,]"),
        (array(Int), "[1] 2"),
        (array(Int), "[[1]]"),
        (array(Int), "1"),
        (array(Int), ""),
        (array(Text), r#"["open]"#),
        (array(Text), r#"["C:\dir"]"#),
        (array(Varchar { length: 1 }), r#"["ab"]"#),
        (map(Text, Int), "{null:1}"),
        (map(Text, Int), r#"{"k"}"#),
        (person, r#"{"a":1, "other":2}"#),
        (person, r#"{"other":2, "a":1}"#),
        (person, r#"{"a":1, "A":2}"#),
        (person, "{1}"),
        (person, "{1, 2, 3}"),
    ] {
        assert_eq!(printed(kind, text), None, "{kind} {text}");
    }
}

#[test]
fn a_refused_value_and_an_abandoned_row_leave_nothing() {
    let kind = array(record(&[("a", array(Int)), ("b", Text)]));
    let column = Column { nullable: false, ..Column::new("c", kind) };
    let mut builder =
        BatchBuilder::new(&Schema { columns: vec![column], model: Model::Duplicate, past: Past::default() });
    assert_eq!(builder.push(0, Some(br#"[{"a":[1]}, {"b":"x", "a":[2, x]}]"#)), Err(Misfit::Value));
    assert_eq!(builder.push(0, None), Err(Misfit::Null));
    builder.push(0, Some(br#"[{"a":[3]}, null]"#)).unwrap();
    builder.end_row();
    builder.push(0, Some(br#"[{"a":[4]}]"#)).unwrap();
    let batch = builder.finish().unwrap();
    assert_eq!((batch.num_rows(), format(batch.column(0), 0).as_str()), (1, r#"[{"a":[3], "b":null}, null]"#));
}

#[test]
fn definitions_are_checked_and_survive_serialization() {
    let kind = map(Text, array(record(&[("a`b", Int)])));
    assert_eq!(kind.to_string(), "map<string,array<struct<`a``b`:int>>>");
    let json = serde_json::to_string(&kind).unwrap();
    assert_eq!(serde_json::from_str::<ColumnType>(&json).unwrap(), kind);
    let deepest = (0..MAX_DEPTH).fold(Int, |inner, _| array(inner));
    for container in [
        Container::Array(deepest),
        Container::Array(ColumnType::Json),
        Container::Map { key: array(Int), value: Int },
        Container::Struct(Vec::new()),
    ] {
        assert!(Nested::new(container.clone()).is_err(), "{container:?}");
    }
}

proptest! {
    #[test]
    fn any_strings_survive_printing(texts in prop::collection::vec(prop::option::of(".*"), 0..5)) {
        let column = Column::new("c", array(Text));
        let value = read_value(&column, &serde_json::to_string(&texts).unwrap()).unwrap();
        prop_assert_eq!(serde_json::from_str::<Vec<Option<String>>>(&format_json(&value, 0)).unwrap(), texts);
        prop_assert_eq!(&read_value(&column, &format(&value, 0)).unwrap(), &value);
    }

    #[test]
    fn arbitrary_input_does_not_panic(text in r#"[\[\]{}:,"'\\ a1nul]{0,24}"#) {
        printed(map(Text, array(record(&[("a", Text)]))), &text);
        printed(array(Text), &text);
    }
}
