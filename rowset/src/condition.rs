//! Scan predicates: a tree of comparisons from the scan ticket. It is evaluated on batches with SQL's three-valued
//! logic, and on min/max statistics to skip row groups that cannot match. Pure.

use arrow::array::{
    Array, ArrayRef, ArrowPrimitiveType, AsArray, BooleanArray, Datum, Float32Array, Float64Array, PrimitiveArray,
    Scalar, StringArray,
};
use arrow::buffer::BooleanBuffer;
use arrow::compute::kernels::cmp;
use arrow::compute::{and_kleene, cast, is_null, like, nlike, not, or_kleene, prep_null_mask_filter};
use arrow::datatypes::{
    DataType, Date32Type, Decimal64Type, Decimal128Type, Int8Type, Int16Type, Int32Type, Int64Type, TimeUnit,
    TimestampMicrosecondType,
};
use arrow::error::ArrowError;
use coffer_proto::scan::{KeySketch, key_hash};
use coffer_proto::v1::scan_comparison::With;
use coffer_proto::v1::scan_condition::Kind;
use coffer_proto::v1::{self, ScanOperator, scan_value};
use coffer_stdx::{Error, Result};
use coffer_table::Schema;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::statistics::Statistics;
use std::cmp::Ordering;
use std::sync::Arc;

#[derive(Debug)]
pub struct Condition {
    /// The columns that the condition reads, by schema position. Nodes refer to them by index in this list.
    columns: Vec<usize>,
    names: Vec<String>,
    root: Node,
}

#[derive(Debug)]
enum Node {
    All(Vec<Node>),
    Any(Vec<Node>),
    Not(Box<Node>),
    Value(usize, ScanOperator, Value),
    Column(usize, ScanOperator, usize),
    /// An IN list; the values are sorted.
    List(usize, Vec<Value>),
    Like {
        column: usize,
        pattern: Scalar<StringArray>,
        negated: bool,
    },
    Null(usize),
    Keys(usize, KeySketch),
}

#[derive(Debug, Clone)]
pub enum Value {
    /// An integer, decimal, date or time, in its Arrow representation.
    Whole(i128),
    /// FLOAT or DOUBLE.
    Real(f64),
    /// CHAR, VARCHAR or STRING.
    Text(String),
}

/// Statistics of a column in one or more row groups.
#[derive(Debug, Clone, Default)]
pub struct Extent {
    /// A lower bound of the values.
    pub least: Option<Value>,
    /// An upper bound of the values.
    pub greatest: Option<Value>,
    pub nulls: Option<u64>,
    /// Number of rows, including NULLs.
    pub rows: u64,
}

impl Condition {
    /// Parse the condition of a ticket; fails with `Invalid` if it does not match the schema.
    pub fn new(wanted: &v1::ScanCondition, schema: &Schema) -> Result<Condition> {
        let mut condition = Condition { columns: Vec::new(), names: Vec::new(), root: Node::All(Vec::new()) };
        condition.root = condition.node(wanted, schema)?;
        Ok(condition)
    }

    /// The columns that the condition reads, by schema position.
    pub fn columns(&self) -> &[usize] {
        &self.columns
    }

    pub fn names(&self) -> Vec<&str> {
        self.names.iter().map(String::as_str).collect()
    }

    /// A mask of the matching rows. `columns` has one array per entry of [`Condition::columns`].
    pub fn choose(&self, columns: &[ArrayRef], rows: usize) -> Result<BooleanArray, ArrowError> {
        let chosen = self.root.evaluate(columns, rows)?;
        Ok(if chosen.null_count() > 0 { prep_null_mask_filter(&chosen) } else { chosen })
    }

    /// Whether any row of a row group can match. `extents` has the statistics of each of [`Condition::columns`].
    pub fn may_hold(&self, extents: &[Extent]) -> bool {
        self.root.may_hold(extents)
    }

    fn node(&mut self, wanted: &v1::ScanCondition, schema: &Schema) -> Result<Node> {
        let Some(kind) = &wanted.kind else {
            return Err(Error::invalid("a condition of a scan that this backend does not know"));
        };
        let mut nodes =
            |some: &v1::ScanConditions| some.of.iter().map(|one| self.node(one, schema)).collect::<Result<Vec<_>>>();
        Ok(match kind {
            Kind::All(some) => Node::All(nodes(some)?),
            Kind::Any(some) => Node::Any(nodes(some)?),
            Kind::Not(some) => Node::Not(Box::new(Node::All(nodes(some)?))),
            Kind::Compare(compare) => {
                let column = self.column(&compare.column, schema)?;
                match &compare.with {
                    Some(With::Value(value)) => Node::Value(column, compare.operator(), value_of(value)?),
                    Some(With::Other(other)) => Node::Column(column, compare.operator(), self.column(other, schema)?),
                    None => {
                        return Err(Error::invalid(format!("column '{}' is compared with nothing", compare.column)));
                    }
                }
            }
            Kind::OneOf(list) => {
                let mut values = list.values.iter().map(value_of).collect::<Result<Vec<_>>>()?;
                values.sort_by(|a, b| a.order(b).unwrap_or(Ordering::Equal));
                Node::List(self.column(&list.column, schema)?, values)
            }
            Kind::Like(like) => {
                let pattern = Scalar::new(StringArray::from(vec![like.pattern.clone()]));
                Node::Like { column: self.column(&like.column, schema)?, pattern, negated: like.negated }
            }
            Kind::IsNull(column) => Node::Null(self.column(column, schema)?),
            Kind::Keys(keys) => Node::Keys(self.column(&keys.column, schema)?, KeySketch::from_bytes(&keys.sketch)?),
        })
    }

    fn column(&mut self, name: &str, schema: &Schema) -> Result<usize> {
        let column = schema
            .index_of(name)
            .ok_or_else(|| Error::not_found(format!("a condition on column '{name}', which is not there")))?;
        let known = self.columns.iter().position(|known| *known == column);
        Ok(known.unwrap_or_else(|| {
            self.columns.push(column);
            self.names.push(schema.columns[column].name.clone());
            self.columns.len() - 1
        }))
    }
}

impl Value {
    fn order(&self, other: &Value) -> Option<Ordering> {
        match (self, other) {
            (Value::Whole(a), Value::Whole(b)) => Some(a.cmp(b)),
            (Value::Text(a), Value::Text(b)) => Some(a.cmp(b)),
            _ => None,
        }
    }
}

fn value_of(value: &v1::ScanValue) -> Result<Value> {
    match &value.kind {
        Some(scan_value::Kind::Whole(bytes)) => match <[u8; 16]>::try_from(bytes.as_ref()) {
            Ok(bytes) => Ok(Value::Whole(i128::from_le_bytes(bytes))),
            Err(_) => Err(Error::invalid(format!("a number of {} bytes in a condition", bytes.len()))),
        },
        Some(scan_value::Kind::Real(value)) => Ok(Value::Real(*value)),
        Some(scan_value::Kind::Text(value)) => Ok(Value::Text(value.clone())),
        None => Err(Error::invalid("a value in a condition that this backend does not know")),
    }
}

impl Node {
    fn evaluate(&self, columns: &[ArrayRef], rows: usize) -> Result<BooleanArray, ArrowError> {
        match self {
            Node::All(nodes) => fold(nodes, columns, rows, true, and_kleene),
            Node::Any(nodes) => fold(nodes, columns, rows, false, or_kleene),
            Node::Not(node) => not(&node.evaluate(columns, rows)?),
            Node::Value(column, operator, value) => {
                let column = &columns[*column];
                compare(column, *operator, &Scalar::new(literal(value, column.data_type())?))
            }
            Node::Column(left, operator, right) => {
                compare(&widened(&columns[*left])?, *operator, &widened(&columns[*right])?)
            }
            Node::List(column, values) => one_of(&columns[*column], values),
            Node::Like { column, pattern, negated: false } => like(&columns[*column], pattern),
            Node::Like { column, pattern, negated: true } => nlike(&columns[*column], pattern),
            Node::Null(column) => is_null(&columns[*column]),
            Node::Keys(column, keys) => {
                let column = &columns[*column];
                let found = numbers(column, |number| keys.may_hold(key_hash(number)))?;
                // Keep NULLs: the join that sent this filter may need them.
                Ok(BooleanArray::from(match column.nulls() {
                    Some(nulls) => &found | &!nulls.inner(),
                    None => found,
                }))
            }
        }
    }

    fn may_hold(&self, extents: &[Extent]) -> bool {
        match self {
            Node::All(nodes) => nodes.iter().all(|node| node.may_hold(extents)),
            Node::Any(nodes) => nodes.iter().any(|node| node.may_hold(extents)),
            Node::Value(column, operator, value) => extents[*column].may_hold(*operator, value),
            Node::List(column, values) => {
                values.iter().any(|value| extents[*column].may_hold(ScanOperator::Equal, value))
            }
            Node::Null(column) => extents[*column].nulls != Some(0),
            Node::Not(_) | Node::Column(..) | Node::Like { .. } | Node::Keys(..) => true,
        }
    }
}

type Join = fn(&BooleanArray, &BooleanArray) -> Result<BooleanArray, ArrowError>;

fn fold(
    nodes: &[Node],
    columns: &[ArrayRef],
    rows: usize,
    empty: bool,
    join: Join,
) -> Result<BooleanArray, ArrowError> {
    let Some((first, others)) = nodes.split_first() else { return Ok(BooleanArray::from(vec![empty; rows])) };
    let mut all = first.evaluate(columns, rows)?;
    for node in others {
        // Short-circuit: the remaining nodes cannot change the result.
        if all.null_count() == 0 && all.true_count() == if empty { 0 } else { rows } {
            break;
        }
        all = join(&all, &node.evaluate(columns, rows)?)?;
    }
    Ok(all)
}

/// Widen 64-bit decimals to 128 bits for comparison. A column may be 64-bit if it is also in the scan's output.
fn widened(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    match column.data_type() {
        DataType::Decimal64(precision, scale) => cast(column, &DataType::Decimal128(*precision, *scale)),
        _ => Ok(column.clone()),
    }
}

fn compare(left: &ArrayRef, operator: ScanOperator, right: &dyn Datum) -> Result<BooleanArray, ArrowError> {
    match operator {
        ScanOperator::Equal => cmp::eq(left, right),
        ScanOperator::NotEqual => cmp::neq(left, right),
        ScanOperator::Less => cmp::lt(left, right),
        ScanOperator::LessOrEqual => cmp::lt_eq(left, right),
        ScanOperator::Greater => cmp::gt(left, right),
        ScanOperator::GreaterOrEqual => cmp::gt_eq(left, right),
        ScanOperator::Unspecified => Err(ArrowError::InvalidArgumentError("an unknown comparison".to_owned())),
    }
}

fn literal(value: &Value, kind: &DataType) -> Result<ArrayRef, ArrowError> {
    fn one<T>(value: i128, kind: &DataType) -> Result<ArrayRef, ArrowError>
    where
        T: ArrowPrimitiveType<Native: TryFrom<i128>>,
    {
        let unfit = |_| ArrowError::InvalidArgumentError(format!("{value} in a condition on a column of type {kind}"));
        let value = T::Native::try_from(value).map_err(unfit)?;
        Ok(Arc::new(PrimitiveArray::<T>::from_value(value, 1).with_data_type(kind.clone())))
    }
    match (value, kind) {
        (Value::Whole(value), DataType::Boolean) => Ok(Arc::new(BooleanArray::from(vec![*value != 0]))),
        (Value::Whole(value), DataType::Int8) => one::<Int8Type>(*value, kind),
        (Value::Whole(value), DataType::Int16) => one::<Int16Type>(*value, kind),
        (Value::Whole(value), DataType::Int32) => one::<Int32Type>(*value, kind),
        (Value::Whole(value), DataType::Int64) => one::<Int64Type>(*value, kind),
        (Value::Whole(value), DataType::Date32) => one::<Date32Type>(*value, kind),
        (Value::Whole(value), DataType::Timestamp(..)) => one::<TimestampMicrosecondType>(*value, kind),
        (Value::Whole(value), DataType::Decimal64(..)) => one::<Decimal64Type>(*value, kind),
        (Value::Whole(value), DataType::Decimal128(..)) => one::<Decimal128Type>(*value, kind),
        (Value::Real(value), DataType::Float32) => Ok(Arc::new(Float32Array::from(vec![*value as f32]))),
        (Value::Real(value), DataType::Float64) => Ok(Arc::new(Float64Array::from(vec![*value]))),
        (Value::Text(value), DataType::Utf8) => Ok(Arc::new(StringArray::from(vec![value.as_str()]))),
        _ => Err(ArrowError::InvalidArgumentError(format!("{value:?} in a condition on a column of type {kind}"))),
    }
}

/// Test each value for membership in a sorted list; NULL yields NULL.
fn one_of(column: &ArrayRef, values: &[Value]) -> Result<BooleanArray, ArrowError> {
    let found = if let Some(column) = column.as_string_opt::<i32>() {
        let order = |known: &Value, text: &str| match known {
            Value::Text(known) => known.as_str().cmp(text),
            _ => Ordering::Less,
        };
        BooleanBuffer::collect_bool(column.len(), |row| {
            values.binary_search_by(|known| order(known, column.value(row))).is_ok()
        })
    } else {
        let order = |known: &Value, number: i128| match known {
            Value::Whole(known) => known.cmp(&number),
            _ => Ordering::Less,
        };
        numbers(column, |number| values.binary_search_by(|known| order(known, number)).is_ok())?
    };
    Ok(BooleanArray::new(found, column.nulls().cloned()))
}

/// Apply `test` to each number of a column. The result for NULL rows is unspecified.
fn numbers(column: &ArrayRef, test: impl Fn(i128) -> bool) -> Result<BooleanBuffer, ArrowError> {
    fn pass<T: ArrowPrimitiveType<Native: Into<i128>>>(
        column: &ArrayRef,
        test: impl Fn(i128) -> bool,
    ) -> BooleanBuffer {
        let values = column.as_primitive::<T>().values();
        BooleanBuffer::collect_bool(values.len(), |row| test(values[row].into()))
    }
    Ok(match column.data_type() {
        DataType::Int8 => pass::<Int8Type>(column, test),
        DataType::Int16 => pass::<Int16Type>(column, test),
        DataType::Int32 => pass::<Int32Type>(column, test),
        DataType::Int64 => pass::<Int64Type>(column, test),
        DataType::Date32 => pass::<Date32Type>(column, test),
        DataType::Timestamp(TimeUnit::Microsecond, None) => pass::<TimestampMicrosecondType>(column, test),
        DataType::Decimal64(..) => pass::<Decimal64Type>(column, test),
        DataType::Decimal128(..) => pass::<Decimal128Type>(column, test),
        other => {
            return Err(ArrowError::InvalidArgumentError(format!("a set of numbers beside a column of type {other}")));
        }
    })
}

impl Extent {
    /// The statistics of the top-level column at index `root`. A nested column has none: it spans several column
    /// chunks, whose statistics do not describe its values.
    pub fn of_root(group: &RowGroupMetaData, root: usize) -> Extent {
        let field = group.schema_descr().root_schema().get_fields().get(root);
        field.map_or_else(Extent::default, |field| Extent::of_named(group, field.name()))
    }

    /// Like [`Extent::of_root`], but finds the column by name, ignoring ASCII case.
    pub fn of_named(group: &RowGroupMetaData, name: &str) -> Extent {
        let is_it = |chunk: &&ColumnChunkMetaData| matches!(chunk.column_path().parts(), [only] if only.eq_ignore_ascii_case(name));
        group.columns().iter().find(is_it).map_or_else(Extent::default, Extent::of)
    }

    pub fn of(chunk: &ColumnChunkMetaData) -> Extent {
        let Some(statistics) = chunk.statistics() else { return Extent::default() };
        let whole = |least: Option<i128>, greatest: Option<i128>| (least.map(Value::Whole), greatest.map(Value::Whole));
        let text =
            |bytes: Option<&[u8]>| bytes.and_then(|bytes| String::from_utf8(bytes.to_vec()).ok()).map(Value::Text);
        let (least, greatest) = match statistics {
            Statistics::Int32(of) => whole(of.min_opt().map(|v| i128::from(*v)), of.max_opt().map(|v| i128::from(*v))),
            Statistics::Int64(of) => whole(of.min_opt().map(|v| i128::from(*v)), of.max_opt().map(|v| i128::from(*v))),
            Statistics::ByteArray(_) => (text(statistics.min_bytes_opt()), text(statistics.max_bytes_opt())),
            // Report no bounds for other types, such as wide decimals and floats, which would need special handling.
            _ => (None, None),
        };
        Extent {
            least,
            greatest,
            nulls: statistics.null_count_opt(),
            rows: u64::try_from(chunk.num_values()).unwrap_or(0),
        }
    }

    /// Combine the statistics of two sets of rows.
    pub fn with(self, other: Extent) -> Extent {
        let end = |a: Option<Value>, b: Option<Value>, wanted: Ordering| {
            let (a, b) = (a?, b?);
            Some(if b.order(&a)? == wanted { b } else { a })
        };
        // An all-NULL set of rows has no bounds, so keep the bounds of the other set.
        let (one, two) = (self.is_null(), other.is_null());
        let nulls = self.nulls.zip(other.nulls).map(|(a, b)| a + b);
        let (least, greatest) = match (one, two) {
            (true, _) => (other.least, other.greatest),
            (_, true) => (self.least, self.greatest),
            _ => (end(self.least, other.least, Ordering::Less), end(self.greatest, other.greatest, Ordering::Greater)),
        };
        Extent { least, greatest, nulls, rows: self.rows + other.rows }
    }

    fn is_null(&self) -> bool {
        self.nulls == Some(self.rows)
    }

    fn may_hold(&self, operator: ScanOperator, value: &Value) -> bool {
        // If a bound is missing or not comparable, assume that a row may match.
        let order = |end: &Option<Value>| end.as_ref().and_then(|end| end.order(value));
        let (least, greatest) = (order(&self.least), order(&self.greatest));
        let (above, below) = (least == Some(Ordering::Greater), greatest == Some(Ordering::Less));
        match operator {
            ScanOperator::Equal => !above && !below,
            ScanOperator::Less => !above && least != Some(Ordering::Equal),
            ScanOperator::LessOrEqual => !above,
            ScanOperator::Greater => !below && greatest != Some(Ordering::Equal),
            ScanOperator::GreaterOrEqual => !below,
            ScanOperator::NotEqual | ScanOperator::Unspecified => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::schema;
    use arrow::array::Int32Array;
    use coffer_proto::v1::{ScanComparison, ScanCondition, ScanConditions, ScanKeys, ScanLike, ScanList, ScanValue};

    fn one(kind: Kind) -> ScanCondition {
        ScanCondition { kind: Some(kind) }
    }

    fn whole(value: i128) -> ScanValue {
        ScanValue { kind: Some(scan_value::Kind::Whole(value.to_le_bytes().to_vec().into())) }
    }

    fn text(value: &str) -> ScanValue {
        ScanValue { kind: Some(scan_value::Kind::Text(value.to_owned())) }
    }

    fn compare(column: &str, operator: ScanOperator, value: ScanValue) -> ScanCondition {
        let with = Some(With::Value(value));
        one(Kind::Compare(ScanComparison { column: column.to_owned(), operator: operator.into(), with }))
    }

    fn id(operator: ScanOperator, value: i128) -> ScanCondition {
        compare("ID", operator, whole(value))
    }

    fn ids(values: &[i128]) -> ScanCondition {
        one(Kind::OneOf(ScanList { column: "id".to_owned(), values: values.iter().copied().map(whole).collect() }))
    }

    fn null(column: &str) -> ScanCondition {
        one(Kind::IsNull(column.to_owned()))
    }

    /// The matching ids from these rows: ids 1 to 5 with names a to d and NULL, and a NULL id with name f.
    fn chosen(wanted: ScanCondition) -> Vec<i32> {
        let condition = Condition::new(&wanted, &schema()).unwrap();
        let id: ArrayRef = Arc::new(Int32Array::from(vec![Some(1), Some(2), Some(3), Some(4), Some(5), None]));
        let name: ArrayRef =
            Arc::new(StringArray::from(vec![Some("a"), Some("b"), Some("c"), Some("d"), None, Some("f")]));
        let columns: Vec<ArrayRef> = condition.columns().iter().map(|at| [&id, &name][*at].clone()).collect();
        let chosen = condition.choose(&columns, 6).unwrap();
        (1..=6).zip(chosen.values()).filter_map(|(id, chosen)| chosen.then_some(id)).collect()
    }

    #[test]
    fn conditions_use_three_valued_logic() {
        use ScanOperator::*;
        for (operator, expected) in [
            (Equal, &[3][..]),
            (NotEqual, &[1, 2, 4, 5]),
            (Less, &[1, 2]),
            (LessOrEqual, &[1, 2, 3]),
            (Greater, &[4, 5]),
            (GreaterOrEqual, &[3, 4, 5]),
        ] {
            assert_eq!(chosen(id(operator, 3)), expected, "{operator:?}");
        }
        let all = |of| one(Kind::All(ScanConditions { of }));
        let any = |of| one(Kind::Any(ScanConditions { of }));
        let not = |of| one(Kind::Not(ScanConditions { of: vec![of] }));
        assert_eq!(chosen(all(vec![id(Greater, 1), compare("name", Less, text("d"))])), [2, 3]);
        assert_eq!(chosen(any(vec![id(Greater, 4), compare("name", Equal, text("a")), null("id")])), [1, 5, 6]);
        assert_eq!(chosen(not(id(Less, 4))), [4, 5], "NULL is neither below 4 nor not");
        assert_eq!(chosen(not(ids(&[4, 1, 9]))), [2, 3, 5]);
        assert_eq!(chosen(not(null("name"))), [1, 2, 3, 4, 6]);
        assert_eq!(chosen(any(Vec::new())), Vec::<i32>::new());
        let like = |negated| ScanLike { column: "name".to_owned(), pattern: "%b%".to_owned(), negated };
        assert_eq!(
            (chosen(one(Kind::Like(like(false)))), chosen(one(Kind::Like(like(true))))),
            (vec![2], vec![1, 3, 4, 6])
        );
        let names = ScanList { column: "name".to_owned(), values: vec![text("f"), text("c")] };
        assert_eq!(chosen(one(Kind::OneOf(names))), [3, 6]);
        let sketch = KeySketch::new([2, 5].map(key_hash), 2).to_bytes();
        let keys = chosen(one(Kind::Keys(ScanKeys { column: "id".to_owned(), sketch })));
        assert!([2, 5, 6].iter().all(|id| keys.contains(id)), "its keys and NULL: {keys:?}");
    }

    #[test]
    fn statistics_skip_parts_that_cannot_match() {
        use ScanOperator::*;
        let may = |wanted: ScanCondition, extent: (i128, i128)| {
            let condition = Condition::new(&wanted, &schema()).unwrap();
            let (least, greatest) = (Some(Value::Whole(extent.0)), Some(Value::Whole(extent.1)));
            condition.may_hold(&[Extent { least, greatest, nulls: Some(0), rows: 5 }])
        };
        for (operator, below, at_least, at_most, above) in [
            (Equal, false, true, true, false),
            (NotEqual, true, true, true, true),
            (Less, false, false, true, true),
            (LessOrEqual, false, true, true, true),
            (Greater, true, true, false, false),
            (GreaterOrEqual, true, true, true, false),
        ] {
            let found = [2, 3, 7, 8].map(|value| may(id(operator, value), (3, 7)));
            assert_eq!(found, [below, at_least, at_most, above], "{operator:?}");
        }
        assert!(may(ids(&[1, 5]), (3, 7)) && !may(ids(&[1, 9]), (3, 7)) && !may(null("id"), (3, 7)));
        let unknown = Condition::new(&id(Equal, 1), &schema()).unwrap();
        assert!(unknown.may_hold(&[Extent::default()]));
    }

    #[test]
    fn conditions_that_do_not_fit_are_refused() {
        let error = |wanted| Condition::new(&wanted, &schema()).unwrap_err().to_string();
        assert!(error(compare("x", ScanOperator::Equal, whole(1))).contains("'x'"));
        assert!(error(ScanCondition::default()).contains("does not know"));
        let misfit = Condition::new(&compare("name", ScanOperator::Equal, whole(1)), &schema()).unwrap();
        let name: ArrayRef = Arc::new(StringArray::from(vec!["a"]));
        assert!(misfit.choose(&[name], 1).unwrap_err().to_string().contains("Utf8"));
    }
}
