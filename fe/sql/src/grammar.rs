//! sqlparser's MySQL dialect with corrections: operators have MySQL's precedence, `||` is OR, `!` is NOT, EXTRACT takes
//! combined units, and GROUP BY accepts ROLLUP, CUBE and GROUPING SETS. No I/O.

use crate::collections;
use sqlparser::ast::{BinaryOperator, Expr, Ident, Statement, UnaryOperator, Value};
use sqlparser::dialect::{Dialect, MySqlDialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;
use std::any::TypeId;

/// The recursion limit for parsing a query: nested parentheses and subqueries.
pub const MAX_QUERY_NESTING: usize = 64;

const MYSQL: MySqlDialect = MySqlDialect {};

// Precedences that differ from sqlparser's, on its scale: OR is 5, AND 10, NOT 15, LIKE 19, `|` 21, `&` 23, `+` 30, `*` 40.
const XOR: u8 = 7;
const COMPARISON: u8 = 17;
/// Precedence for parsing the bounds of BETWEEN, low enough that they may contain LIKE, IN and BETWEEN.
const BETWEEN_BOUND: u8 = 18;
const SHIFT: u8 = 25;
const BIT_XOR: u8 = 42;
const UNARY: u8 = 45;

#[derive(Debug)]
pub struct Grammar;

/// Parses `N'text'` and `_utf8mb4 'text'` as plain strings, and `_binary 'text'` as `_binary X'...'`.
fn introduced_string(parser: &mut Parser) -> Option<Expr> {
    let plain = |text: &String| Expr::Value(Value::SingleQuotedString(text.clone()).into());
    let (expr, tokens) = match (&parser.peek_token_ref().token, &parser.peek_nth_token_ref(1).token) {
        (Token::NationalStringLiteral(text), _) => (plain(text), 1),
        (Token::Word(word), Token::SingleQuotedString(text) | Token::DoubleQuotedString(text))
            if word.quote_style.is_none() =>
        {
            match word.value.to_ascii_lowercase().as_str() {
                "_utf8" | "_utf8mb3" | "_utf8mb4" => (plain(text), 2),
                "_ascii" | "_latin1" if text.is_ascii() => (plain(text), 2),
                "_binary" => {
                    let value = Box::new(Expr::Value(Value::HexStringLiteral(hex::encode(text)).into()));
                    (Expr::Prefixed { prefix: Ident::new("_binary"), value }, 2)
                }
                _ => return None,
            }
        }
        _ => return None,
    };
    (0..tokens).for_each(|_| parser.advance_token());
    Some(expr)
}

/// Delegates the listed methods to the MySQL dialect.
macro_rules! as_mysql {
    ($($question:ident),+ $(,)?) => {
        $(fn $question(&self) -> bool {
            MYSQL.$question()
        })+
    };
}

impl Dialect for Grammar {
    // Identify as MySQL, because the parser checks the dialect's type in many places.
    fn dialect(&self) -> TypeId {
        TypeId::of::<MySqlDialect>()
    }

    fn is_identifier_start(&self, letter: char) -> bool {
        MYSQL.is_identifier_start(letter)
    }

    fn is_identifier_part(&self, letter: char) -> bool {
        MYSQL.is_identifier_part(letter)
    }

    fn is_delimited_identifier_start(&self, letter: char) -> bool {
        MYSQL.is_delimited_identifier_start(letter)
    }

    fn identifier_quote_style(&self, identifier: &str) -> Option<char> {
        MYSQL.identifier_quote_style(identifier)
    }

    fn is_table_factor_alias(&self, explicit: bool, keyword: &Keyword, parser: &mut Parser) -> bool {
        MYSQL.is_table_factor_alias(explicit, keyword, parser)
    }

    fn parse_statement(&self, parser: &mut Parser) -> Option<Result<Statement, ParserError>> {
        MYSQL.parse_statement(parser)
    }

    as_mysql!(
        supports_string_literal_backslash_escape,
        supports_string_literal_concatenation,
        ignores_wildcard_escapes,
        supports_numeric_prefix,
        supports_bitwise_shift_operators,
        supports_multiline_comment_hints,
        require_interval_qualifier,
        supports_limit_comma,
        supports_create_table_select,
        supports_insert_set,
        supports_user_host_grantee,
        supports_table_hints,
        requires_single_line_comment_whitespace,
        supports_match_against,
        supports_select_modifiers,
        supports_set_names,
        supports_comma_separated_set_assignments,
        supports_update_order_by,
        supports_data_type_signed_suffix,
        supports_cross_join_constraint,
        supports_double_ampersand_operator,
        supports_binary_kw_as_cast,
        supports_comment_optimizer_hint,
        supports_constraint_keyword_without_name,
        supports_key_column_option,
    );

    fn supports_group_by_expr(&self) -> bool {
        true
    }

    fn supports_group_by_with_modifier(&self) -> bool {
        true
    }

    fn allow_extract_custom(&self) -> bool {
        true
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        match precedence {
            Precedence::Xor => XOR,
            Precedence::Eq | Precedence::Is => COMPARISON,
            Precedence::Between => BETWEEN_BOUND,
            Precedence::Caret => BIT_XOR,
            other => MYSQL.prec_value(other),
        }
    }

    fn get_next_precedence(&self, parser: &Parser) -> Option<Result<u8, ParserError>> {
        let keyword = |at| match &parser.peek_nth_token_ref(at).token {
            Token::Word(word) => word.keyword,
            _ => Keyword::NoKeyword,
        };
        let same_as = match &parser.peek_token_ref().token {
            Token::ShiftLeft | Token::ShiftRight => return Some(Ok(SHIFT)),
            // A colon ends the key of a map literal.
            Token::Colon => return Some(Ok(0)),
            Token::Overlap => Precedence::And,
            Token::StringConcat => Precedence::Or,
            Token::Arrow | Token::LongArrow => Precedence::DoubleColon,
            _ => match (keyword(0), keyword(1)) {
                (Keyword::MOD, _) => Precedence::MulDivModOp,
                (Keyword::IN | Keyword::BETWEEN, _) | (Keyword::NOT, Keyword::IN | Keyword::BETWEEN) => {
                    Precedence::Like
                }
                _ => return None,
            },
        };
        Some(Ok(self.prec_value(same_as)))
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        use UnaryOperator::{BangNot, BitwiseNot, Minus, Plus};
        let operators: &[UnaryOperator] = match parser.peek_token_ref().token {
            Token::Minus => &[Minus],
            Token::Plus => &[Plus],
            Token::Tilde => &[BitwiseNot],
            Token::ExclamationMark => &[BangNot],
            Token::DoubleTilde => &[BitwiseNot, BitwiseNot],
            Token::DoubleExclamationMark => &[BangNot, BangNot],
            Token::ExclamationMarkTilde => &[BangNot, BitwiseNot],
            _ => return introduced_string(parser).map(Ok).or_else(|| collections::parse(parser)),
        };
        parser.advance_token();
        let apply = |operand, op: &UnaryOperator| Expr::UnaryOp { op: *op, expr: Box::new(operand) };
        Some(parser.parse_subexpr(UNARY).map(|operand| operators.iter().rfold(operand, apply)))
    }

    fn parse_infix(&self, parser: &mut Parser, left: &Expr, precedence: u8) -> Option<Result<Expr, ParserError>> {
        let op = if parser.parse_keyword(Keyword::DIV) {
            BinaryOperator::MyIntegerDivide
        } else if parser.parse_keyword(Keyword::MOD) {
            BinaryOperator::Modulo
        } else if parser.consume_token(&Token::StringConcat) {
            BinaryOperator::Or
        } else {
            return None;
        };
        let binary = |right| Expr::BinaryOp { left: Box::new(left.clone()), op, right: Box::new(right) };
        Some(parser.parse_subexpr(precedence).map(binary))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_bind_as_in_mysql() {
        for (sql, expected) in [
            ("10 - 7 DIV 2 - 1", "((10 - (7 DIV 2)) - 1)"),
            ("7 div 2 + 1", "((7 DIV 2) + 1)"),
            ("8 DIV 2 DIV 2", "((8 DIV 2) DIV 2)"),
            ("7 DIV 2 * 2", "((7 DIV 2) * 2)"),
            ("k DIV 10 = 1", "((k DIV 10) = 1)"),
            ("1 + 7 mod 4", "(1 + (7 % 4))"),
            ("a = 1 && b = 2 XOR c OR d", "((((a = 1) AND (b = 2)) XOR c) OR d)"),
            ("a | b & c << d + e * -f ^ g", "(a | (b & (c << (d + (e * (-f ^ g))))))"),
            ("!a = ~b * c", "(!a = (~b * c))"),
            ("mod(7, 4)", "mod(7, 4)"),
            ("a AND 8 MOD 3 > 1", "(a AND ((8 % 3) > 1))"),
            ("a = 1 || b = 2 AND c || d", "(((a = 1) OR ((b = 2) AND c)) OR d)"),
            ("a->'$.x' + 1 = b->>'$.y'", "(((a -> '$.x') + 1) = (b ->> '$.y'))"),
        ] {
            let parsed = Parser::new(&Grammar).try_with_sql(sql).unwrap().parse_expr().unwrap();
            assert_eq!(bracketed(&parsed), expected, "{sql}");
        }
    }

    fn bracketed(expr: &Expr) -> String {
        match expr {
            Expr::BinaryOp { left, op, right } => format!("({} {op} {})", bracketed(left), bracketed(right)),
            other => other.to_string(),
        }
    }

    #[test]
    fn the_rest_is_mysql() {
        for sql in ["SELECT `a` FROM t LIMIT 1, 2", "SELECT 'it\\'s', \"x\", @a, 1 FROM dual WHERE a && b"] {
            let ours = Parser::parse_sql(&Grammar, sql).unwrap();
            assert_eq!(ours, Parser::parse_sql(&MYSQL, sql).unwrap(), "{sql}");
        }
    }
}
