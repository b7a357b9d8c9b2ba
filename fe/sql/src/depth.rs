//! Bounds the cost of parsing a query by scanning its tokens first.
//!
//! `a + b + c` and `x UNION y UNION z` become trees as deep as they are long, and trees are processed recursively. The
//! operators of a chain and of all enclosing chains are therefore limited together. Lists (IN, VALUES, arguments) are
//! not chains.
//!
//! Nesting is limited too, and more tightly where sqlparser backtracks and parses the contents twice after an error
//! (CASE, CAST and similar forms, parentheses in FROM). Each such level doubles the time needed to refuse the
//! statement.

use coffer_fe_meta::error::{Error, Result};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan, Word};

/// Maximum operators and parentheses on the path from a statement's root to its deepest operand.
const MAX_DEPTH: usize = 1_200;
/// Maximum UNION, EXCEPT, INTERSECT and JOIN operators per statement.
const MAX_JOINED: usize = 200;
/// Maximum nesting of parentheses and brackets. Equals sqlparser's default recursion limit.
const MAX_NESTING: usize = 50;
/// Maximum nesting of parenthesized tables, which use a lot of stack.
const MAX_TABLE_NESTING: usize = 16;
/// Maximum ARRAY<, MAP< and STRUCT< types per statement. sqlparser does not limit them.
const MAX_NESTED_TYPES: usize = 32;
/// Maximum parsing work, estimated as tokens times 2^(backtracking levels). The limit takes a fraction of a second.
const MAX_WORK: usize = 1 << 22;
/// Maximum tokens that the parser may copy. It clones the left operand of DIV, MOD, `||` and `&&`.
const MAX_COPIED: usize = 1 << 23;

const WORD_OPERATORS: &[&str] = &[
    "AND", "OR", "XOR", "NOT", "LIKE", "RLIKE", "REGEXP", "DIV", "MOD", "IS", "BETWEEN", "COLLATE", "IN", "ILIKE",
    "SIMILAR", "AT", "OVERLAPS", "MEMBER", "NOTNULL", "MATCH", "GLOB",
];
/// Keywords, other than operators, that are followed by an operand.
const BEFORE_OPERAND: &[&str] =
    &["BINARY", "DISTINCT", "ESCAPE", "FROM", "INTERVAL", "PRIOR", "TO", "ZONE", "CONNECT_BY_ROOT"];
/// Keywords that, when a parenthesis follows, nest the preceding expression or table one level deeper.
const WRAPPING: &[&str] = &["PIVOT", "UNPIVOT", "NULLS", "MATCH_RECOGNIZE", "OPERATOR"];
const JOINING: [&str; 5] = ["UNION", "EXCEPT", "INTERSECT", "MINUS", "JOIN"];
const CLAUSES: [&str; 9] = ["SELECT", "FROM", "WHERE", "GROUP", "HAVING", "ORDER", "LIMIT", "ON", "WHEN"];
const TYPES_WITH_PARTS: [&str; 4] = ["ARRAY", "MAP", "STRUCT", "NESTED"];
/// Keywords after which a parenthesis is parsed without backtracking.
const NO_BACKTRACKING: [&str; 30] = [
    "ALL", "AND", "ANY", "AS", "AVG", "BY", "COALESCE", "COUNT", "ELSE", "EXISTS", "HAVING", "IF", "IN", "LEFT",
    "LIKE", "MAX", "MIN", "NULLIF", "ON", "OR", "OVER", "REPLACE", "RIGHT", "SELECT", "SETS", "SUM", "THEN", "VALUES",
    "WHEN", "WHERE",
];

pub(super) fn check(tokens: &[TokenWithSpan]) -> Result<()> {
    let mut scan = Scan { frames: vec![Frame::default()], ..Scan::default() };
    let mut before = &Token::EOF;
    for token in tokens {
        scan.step(before, &token.token)?;
        before = &token.token;
        scan.position += 1;
    }
    while scan.frames.len() > 1 {
        scan.close()?;
    }
    let work = u32::try_from(scan.max_backtrack_levels).ok().and_then(|levels| 1_usize.checked_shl(levels.min(40)));
    if work.and_then(|work| work.checked_mul(tokens.len())).is_none_or(|work| work > MAX_WORK) {
        return Err(Error::limit(
            "CASE, CAST or the like are nested too deeply for a statement of this length (parser work limit); nest them less",
        ));
    }
    Ok(())
}

/// An open parenthesis or CASE. The outermost frame is the statement itself.
#[derive(Default)]
struct Frame {
    case: bool,
    table: bool,
    /// How many nested constructs that sqlparser may parse twice (backtracking levels) end with this frame.
    backtrack_levels: usize,
    /// Operators since the last comma or clause.
    chain: usize,
    /// The token position of the last comma or clause.
    start: usize,
    /// Depth of the deepest frame closed since the last comma or clause.
    inner: usize,
    /// Maximum expression depth seen in this frame so far, including nested frames.
    depth: usize,
    /// Set after `STRUCT<a INT, b INT>` or `OPERATOR(+)`, where a comma or keyword need not end the expression.
    unbroken: bool,
    /// INTERVAL keywords not yet followed by a literal. sqlparser may parse the operand of each one twice.
    intervals: usize,
}

#[derive(Default)]
struct Scan {
    position: usize,
    copied: usize,
    frames: Vec<Frame>,
    joined: usize,
    types: usize,
    backtrack_levels: usize,
    max_backtrack_levels: usize,
}

impl Scan {
    fn step(&mut self, before: &Token, token: &Token) -> Result<()> {
        if matches!(token, Token::StringConcat | Token::Overlap) || is_one_of(token, &["DIV", "MOD"]) {
            self.copied += (self.position - self.top().start) << self.backtrack_levels.min(24);
            limit("tokens in left operands of DIV, MOD, || and &&", self.copied, MAX_COPIED)?;
        }
        match token {
            Token::LParen | Token::LBracket | Token::LBrace => self.open(before, token),
            Token::RParen | Token::RBracket | Token::RBrace => {
                while self.top().case {
                    self.close()?;
                }
                self.close()
            }
            Token::Comma => {
                self.end_intervals();
                self.end_chain();
                Ok(())
            }
            Token::Word(word) if word.quote_style.is_none() => self.word(before, word),
            Token::Number(..) | Token::SingleQuotedString(_) | Token::DoubleQuotedString(_) => {
                self.end_intervals();
                Ok(())
            }
            Token::Word(_) | Token::Period => Ok(()),
            Token::Lt if is_one_of(before, &TYPES_WITH_PARTS) => {
                self.types += 1;
                self.top().unbroken = true;
                limit("nested types", self.types, MAX_NESTED_TYPES)?;
                self.operator()
            }
            _ => self.operator(),
        }
    }

    fn word(&mut self, before: &Token, word: &Word) -> Result<()> {
        let is = |words: &[&str]| words.iter().any(|other| other.eq_ignore_ascii_case(&word.value));
        // A clause keyword ends the expression, unless an operand is expected: there it is parsed as a column name.
        if is(&CLAUSES) && !expects_operand(before) {
            self.end_chain();
        } else if is(WORD_OPERATORS) {
            self.operator()?;
        } else if is(&JOINING) {
            self.joined += 1;
            limit("UNION or JOIN", self.joined, MAX_JOINED)?;
        } else if is(&["CASE"]) && *before != Token::Period {
            self.push(Frame { case: true, backtrack_levels: 1, ..Frame::default() });
            limit("CASE within each other", self.frames.iter().filter(|frame| frame.case).count(), MAX_NESTING)?;
        } else if is(&["END"]) && !expects_operand(before) && self.top().case {
            self.close()?;
        } else if is(&["INTERVAL"]) {
            self.top().intervals += 1;
            self.add_backtrack_levels(1);
        }
        Ok(())
    }

    fn open(&mut self, before: &Token, token: &Token) -> Result<()> {
        if *token == Token::LBracket {
            self.operator()?;
        } else if is_one_of(before, WRAPPING) {
            self.top().unbroken = true;
            self.operator()?;
        }
        let table = *token == Token::LParen
            && (is_one_of(before, &["FROM", "JOIN", "LATERAL"]) || (*before == Token::LParen && self.top().table));
        let keyword = match before {
            Token::Word(word) => word.quote_style.is_none() && word.keyword != Keyword::NoKeyword,
            _ => false,
        };
        let twice = match () {
            () if table => 1,
            // Two backtracking levels: the parser tries `position(a IN b)`, then a function call, then a name.
            () if is_one_of(before, &["POSITION"]) => 2,
            () if keyword && !is_one_of(before, &NO_BACKTRACKING) => 1,
            () => 0,
        };
        self.push(Frame { table, backtrack_levels: twice, ..Frame::default() });
        limit(
            "parentheses within each other",
            self.frames.iter().filter(|frame| !frame.case).count() - 1,
            MAX_NESTING,
        )?;
        let tables = self.frames.iter().filter(|frame| frame.table).count();
        limit("parentheses around tables within each other", tables, MAX_TABLE_NESTING)
    }

    fn push(&mut self, frame: Frame) {
        self.add_backtrack_levels(frame.backtrack_levels);
        self.frames.push(Frame { start: self.position, ..frame });
    }

    fn add_backtrack_levels(&mut self, by: usize) {
        self.backtrack_levels += by;
        self.max_backtrack_levels = self.max_backtrack_levels.max(self.backtrack_levels);
    }

    /// The innermost frame. The outermost one is never popped.
    fn top(&mut self) -> &mut Frame {
        let last = self.frames.len() - 1;
        &mut self.frames[last]
    }

    fn close(&mut self) -> Result<()> {
        self.end_intervals();
        if self.frames.len() > 1 {
            self.backtrack_levels -= self.top().backtrack_levels;
            let depth = self.top().depth + 1;
            self.frames.pop();
            self.top().inner = self.top().inner.max(depth);
        }
        self.measure()
    }

    fn end_chain(&mut self) {
        let position = self.position;
        let frame = self.top();
        if !frame.unbroken {
            (frame.chain, frame.inner, frame.start) = (0, 0, position);
        }
    }

    fn end_intervals(&mut self) {
        let ended = std::mem::take(&mut self.top().intervals);
        self.backtrack_levels -= ended;
    }

    fn operator(&mut self) -> Result<()> {
        self.top().chain += 1;
        self.measure()
    }

    fn measure(&mut self) -> Result<()> {
        let frame = self.top();
        frame.depth = frame.depth.max(frame.chain + frame.inner);
        if frame.depth > MAX_DEPTH {
            return Err(Error::limit(format!(
                "the statement exceeds the expression depth limit of {MAX_DEPTH} operators in a row or within each other; \
                 split the expression, or use IN for a list of values"
            )));
        }
        Ok(())
    }
}

fn expects_operand(before: &Token) -> bool {
    match before {
        Token::Word(_) => is_one_of(before, WORD_OPERATORS) || is_one_of(before, BEFORE_OPERAND),
        Token::Number(..)
        | Token::SingleQuotedString(_)
        | Token::DoubleQuotedString(_)
        | Token::NationalStringLiteral(_)
        | Token::HexStringLiteral(_)
        | Token::RParen
        | Token::RBracket
        | Token::RBrace => false,
        _ => true,
    }
}

fn is_one_of(token: &Token, words: &[&str]) -> bool {
    match token {
        Token::Word(word) => {
            word.quote_style.is_none() && words.iter().any(|other| other.eq_ignore_ascii_case(&word.value))
        }
        _ => false,
    }
}

fn limit(what: &str, found: usize, most: usize) -> Result<()> {
    if found > most {
        Err(Error::limit(format!("the statement exceeds a limit: more than {most} {what}; simplify it")))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grammar::Grammar;
    use crate::{check_cost, parse};
    use sqlparser::ast::{Expr, Visit, Visitor};
    use sqlparser::parser::Parser;
    use std::ops::ControlFlow;

    #[test]
    fn depth_adds_up_across_levels_in_every_statement() {
        for level in ["(?)", "abs(?)", "CAST(? AS INT)", "CASE WHEN a THEN ? END", "(SELECT ? FROM t)", "if(a, ?, 2)"] {
            let nested =
                |levels| (0..levels).fold("1".to_owned(), |inner, _| level.replace('?', &(inner + &"+1".repeat(500))));
            for statement in ["SELECT ?", "EXPLAIN SELECT ?", "INSERT INTO t VALUES (?)", "CREATE VIEW v AS SELECT ?"] {
                assert!(parse(&statement.replace('?', &nested(2))).is_ok(), "{statement} {level}");
                let error = parse(&statement.replace('?', &nested(3))).unwrap_err();
                assert!(error.message().contains("expression depth limit"), "{statement} {level}: {error}");
            }
        }
    }

    #[test]
    fn statements_that_bypass_the_query_engine_are_bounded_too() {
        for start in ["SET @x =", "DELETE FROM t WHERE", "SHOW PARTITIONS FROM t WHERE"] {
            let conditions = |count| parse(&format!("{start} a = 1{}", " AND a = 1".repeat(count)));
            assert!(conditions(300).is_ok(), "{start}");
            assert!(conditions(700).unwrap_err().message().contains("expression depth limit"), "{start}");
        }
    }

    #[test]
    fn wide_statements_are_not_deep() {
        for sql in [
            format!("SELECT CASE {} END", "WHEN a = 1 THEN name ".repeat(3_000)),
            format!("SELECT 1 WHERE a{}", " OR (a = 1 AND b = 2)".repeat(990)),
            format!("SELECT 1 WHERE a IN (0{})", ", -1".repeat(10_000)),
            format!("SELECT 1{}", format!(" UNION ALL SELECT * FROM t WHERE a{}", " + 1".repeat(50)).repeat(200)),
        ] {
            assert_eq!(check_cost(&sql), Ok(()), "{}", &sql[..40]);
        }
    }

    #[test]
    fn copies_of_a_large_left_operand_are_bounded() {
        let error = check_cost(&format!("SELECT f(1{}){}", ",1".repeat(20_000), " DIV 1".repeat(900))).unwrap_err();
        assert!(error.message().contains("left operands"), "{error}");
    }

    /// A visitor that breaks when expression nesting reaches the given depth.
    struct Deeper(usize);

    impl Visitor for Deeper {
        type Break = ();

        fn pre_visit_expr(&mut self, _: &Expr) -> ControlFlow<()> {
            self.0 -= 1;
            if self.0 == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        }

        fn post_visit_expr(&mut self, _: &Expr) -> ControlFlow<()> {
            self.0 += 1;
            ControlFlow::Continue(())
        }
    }

    /// Uses the parser as the reference, so that operators added by a new sqlparser version are noticed.
    #[test]
    fn every_chain_that_the_parser_nests_is_bounded() {
        let forms = [" ?", " ? a", " ? (1)", " ? limit", " + ? limit", " ? TO limit", " ? OF (a)", " ?(+) limit"];
        let links = sqlparser::keywords::ALL_KEYWORDS.iter().flat_map(|word| forms.map(|form| form.replace('?', word)));
        let others = [" + t.limit", " IS DISTINCT FROM a", " AT TIME ZONE limit", "::INT", " + t.case + 1 + t.end"];
        let nests = |link: &String| {
            let parsed = Parser::parse_sql(&Grammar, &format!("SELECT a{}", link.repeat(6)));
            parsed.is_ok_and(|parsed| parsed.visit(&mut Deeper(6)).is_break())
        };
        let mut chains: Vec<String> = links.chain(others.map(str::to_owned)).filter(nests).collect();
        assert!(chains.len() > 30, "{chains:?}");
        chains.retain(|link| check_cost(&format!("SELECT a{}", link.repeat(MAX_DEPTH + 1))).is_ok());
        assert!(chains.is_empty(), "{chains:?}");
    }
}
