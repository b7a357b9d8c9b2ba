//! Tables, with their columns, indexes, partitions and tablets.

use super::ObjectName;
use super::clauses::{Properties, RowCondition, RowFilter};
use coffer_table::{Column, Model};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableStatement {
    CreateTable(Box<CreateTable>),
    /// EXPLAIN CREATE TABLE: checks the definition and creates nothing.
    ExplainCreate(Box<CreateTable>),
    CreateLike {
        table: ObjectName,
        if_not_exists: bool,
        like: ObjectName,
    },
    DropTable {
        table: ObjectName,
        if_exists: bool,
        force: bool,
    },
    TruncateTable {
        table: ObjectName,
        partitions: Vec<String>,
    },
    AlterTable {
        table: ObjectName,
        change: TableChange,
    },
    AlterTableSet {
        table: ObjectName,
        properties: Properties,
    },
    Describe(ObjectName),
    ShowTables {
        database: Option<String>,
        like: Option<String>,
        full: bool,
        /// WHERE conditions on `Tables_in_...` and `Table_type`.
        conditions: Vec<RowCondition>,
    },
    ShowCreateTable(ObjectName),
    ShowColumns {
        table: ObjectName,
        full: bool,
        like: Option<String>,
    },
    ShowIndexes {
        table: ObjectName,
        filter: RowFilter,
    },
    ShowPartitions {
        table: ObjectName,
        filter: RowFilter,
    },
    ShowTablets {
        table: ObjectName,
        partitions: Vec<String>,
        filter: RowFilter,
    },
    ShowTablet(u64),
    ShowData {
        table: Option<ObjectName>,
        filter: RowFilter,
    },
    ShowTableStatus {
        database: Option<String>,
        like: Option<String>,
        conditions: Vec<RowCondition>,
    },
    ShowDynamicPartitions(Option<String>),
    /// SHOW ALTER TABLE COLUMN [FROM db] [WHERE ...]: the last column change of each table.
    ShowColumnChanges {
        database: Option<String>,
        filter: RowFilter,
    },
}

impl TableStatement {
    pub(super) fn is_show(&self) -> bool {
        match self {
            Self::CreateTable(_)
            | Self::CreateLike { .. }
            | Self::DropTable { .. }
            | Self::TruncateTable { .. }
            | Self::AlterTable { .. }
            | Self::AlterTableSet { .. }
            | Self::Describe(_) => false,
            Self::ExplainCreate(_)
            | Self::ShowTables { .. }
            | Self::ShowCreateTable(_)
            | Self::ShowColumns { .. }
            | Self::ShowIndexes { .. }
            | Self::ShowPartitions { .. }
            | Self::ShowTablets { .. }
            | Self::ShowTablet(_)
            | Self::ShowData { .. }
            | Self::ShowTableStatus { .. }
            | Self::ShowDynamicPartitions(_)
            | Self::ShowColumnChanges { .. } => true,
        }
    }
}

/// CREATE TABLE [IF NOT EXISTS] name (columns) [ENGINE=OLAP] [{DUPLICATE | AGGREGATE | UNIQUE} KEY(...)] [COMMENT] [PARTITION BY ...]
/// DISTRIBUTED BY ... [PROPERTIES].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateTable {
    pub table: ObjectName,
    pub if_not_exists: bool,
    /// The columns. Their `key` flag is set only if the statement has a KEY clause.
    pub columns: Vec<Column>,
    pub indexes: Vec<Index>,
    /// The key model and its columns. `None` without a KEY clause; the key is then derived from the columns.
    pub keys: Option<(Model, Vec<String>)>,
    pub comment: String,
    pub partition: Option<PartitionBy>,
    /// DISTRIBUTED BY HASH(columns); empty for RANDOM.
    pub bucket_columns: Vec<String>,
    /// BUCKETS n; `None` when absent or AUTO.
    pub buckets: Option<u32>,
    pub auto_buckets: bool,
    pub properties: Properties,
}

/// `INDEX name (columns) [USING kind] [PROPERTIES (...)] [COMMENT "text"]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Index {
    pub name: String,
    pub columns: Vec<String>,
    pub kind: Option<&'static str>,
    pub properties: Properties,
    pub comment: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionBy {
    pub columns: Vec<String>,
    pub list: bool,
    pub partitions: Vec<PartitionDef>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionDef {
    /// The partition's name. For [`PartitionValues::Steps`], the prefix of the names, where empty means `p_`.
    pub name: String,
    pub values: PartitionValues,
    /// The properties after the values, such as `("replication_num" = "1")`.
    pub properties: Properties,
}

/// The key range of a partition, as text, because the column types are not known while parsing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartitionValues {
    /// VALUES LESS THAN (...). The lower bound is the next smaller upper bound among the table's partitions.
    LessThan(Vec<BoundText>),
    /// VALUES [(lower), (upper)).
    Range { lower: Vec<BoundText>, upper: Vec<BoundText> },
    /// VALUES IN (...): keys, each with a value per column.
    In(Vec<Vec<BoundText>>),
    /// FROM (...) TO (...) INTERVAL n [unit]: a series of consecutive partitions.
    Steps { from: String, to: String, every: u32, unit: Option<StepUnit> },
}

/// The INTERVAL unit of FROM ... TO ... partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepUnit {
    Hour,
    Day,
    Week,
    Month,
    Year,
}

/// One value of a partition bound: a literal, MAXVALUE, or NULL (LIST partitions only).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BoundText {
    Value(String),
    MaxValue,
    Null,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableChange {
    AddPartitions(AddPartitions),
    DropPartition {
        name: String,
        if_exists: bool,
        force: bool,
    },
    /// MODIFY PARTITION {name | (name, ...) | (*)} SET ("k" = "v"). Empty `names` means all partitions.
    ModifyPartitions {
        names: Vec<String>,
        properties: Properties,
    },
    Rename(String),
    RenamePartition {
        name: String,
        to: String,
    },
    Columns(Vec<ColumnChange>),
    AddIndex {
        index: Index,
        if_not_exists: bool,
    },
    DropIndex {
        name: String,
        if_exists: bool,
    },
    BuildIndex(String),
    Replace {
        with: String,
        swap: bool,
    },
    Comment(String),
    /// {DISABLE | ENABLE} KEYS, which mysqldump emits around a table's rows. It has no effect.
    Keys {
        enable: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ColumnChange {
    Add { column: Column, place: Place },
    Drop(String),
    Modify { column: Column, place: Place },
    Rename { name: String, to: String },
    Comment { name: String, comment: String },
}

/// The position of an added or modified column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Place {
    /// Keep the current position, or append a new column at the end.
    Same,
    First,
    After(String),
}

/// ADD PARTITION [IF NOT EXISTS] p VALUES ... [("k" = "v")] [DISTRIBUTED BY HASH(c) BUCKETS n].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddPartitions {
    pub partition: PartitionDef,
    pub if_not_exists: bool,
    /// The HASH columns if DISTRIBUTED BY is present; empty for RANDOM.
    pub bucket_columns: Option<Vec<String>>,
    pub buckets: Option<u32>,
}
