//! Constructors of nested values that sqlparser's MySQL dialect lacks: `array(1, 2)`, `{'k': 1}` for a map and `{1, 'a'}`
//! for a struct. Each is parsed as a function call. Pure.

use sqlparser::ast::{
    Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments, Ident, ObjectName,
};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

/// Parses an array, map or struct constructor at the parser's position; `None` if there is none.
pub(crate) fn parse(parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
    let is_word = |at, names: &[&str]| matches!(&parser.peek_nth_token_ref(at).token, Token::Word(word) if names.iter().any(|name| word.value.eq_ignore_ascii_case(name)));
    match (&parser.peek_token_ref().token, &parser.peek_nth_token_ref(1).token) {
        (Token::Word(word), Token::LParen) if word.keyword == Keyword::ARRAY && !is_word(2, &["select", "with"]) => {
            parser.advance_token();
            Some(parser.parse_function(ObjectName::from(vec![Ident::new("array")])))
        }
        // `{fn ...}` and `{d '...'}` are ODBC escapes.
        (Token::LBrace, _) if !is_word(1, &["fn", "d", "t", "ts"]) => Some(braces(parser)),
        _ => None,
    }
}

fn braces(parser: &mut Parser) -> Result<Expr, ParserError> {
    parser.expect_token(&Token::LBrace)?;
    let (mut values, mut is_map) = (Vec::new(), true);
    while !parser.consume_token(&Token::RBrace) {
        if !values.is_empty() {
            parser.expect_token(&Token::Comma)?;
        }
        values.push(parser.parse_expr()?);
        if values.len() == 1 {
            is_map = parser.peek_token_ref().token == Token::Colon;
        }
        if is_map {
            parser.expect_token(&Token::Colon)?;
            values.push(parser.parse_expr()?);
        }
    }
    let args = values.into_iter().map(|value| FunctionArg::Unnamed(FunctionArgExpr::Expr(value))).collect();
    Ok(Expr::Function(Function {
        name: ObjectName::from(vec![Ident::new(if is_map { "map" } else { "struct" })]),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList { duplicate_treatment: None, args, clauses: Vec::new() }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    }))
}
