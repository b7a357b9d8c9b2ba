//! `FOR TIME AS OF "time"`, which sqlparser does not know. The clause is rewritten to an argument list, which may stand
//! in the same place: after a table's name and partitions, and before its alias.

use crate::grammar::Grammar;
use coffer_fe_meta::error::{Result, syntax};
use sqlparser::ast::{Expr, FunctionArg, FunctionArgExpr, TableFactor, TableFunctionArgs, Value};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer};

const KEYWORDS: [Keyword; 4] = [Keyword::FOR, Keyword::TIME, Keyword::AS, Keyword::OF];
const MARKER: &str = "FOR TIME AS OF";

/// Rewrites every clause, and returns whether there was one.
pub(crate) fn rewrite(tokens: &mut [TokenWithSpan]) -> bool {
    let mut tokens: Vec<&mut Token> =
        tokens.iter_mut().map(|one| &mut one.token).filter(|token| !matches!(token, Token::Whitespace(_))).collect();
    let mut found = false;
    for at in 0..tokens.len().saturating_sub(KEYWORDS.len()) {
        let clause = &mut tokens[at..=at + KEYWORDS.len()];
        if clause
            .iter()
            .zip(KEYWORDS)
            .all(|(token, keyword)| matches!(token, Token::Word(word) if word.keyword == keyword))
        {
            let time = clause[KEYWORDS.len()].clone();
            let arguments = [Token::LParen, Token::make_word(MARKER, Some('`')), Token::Comma, time, Token::RParen];
            clause.iter_mut().zip(arguments).for_each(|(token, new)| **token = new);
            found = true;
        }
    }
    found
}

/// The tokens to parse in place of `query`, if it has the clause.
pub fn tokens(query: &str) -> Option<Vec<TokenWithSpan>> {
    query.as_bytes().windows(4).find(|word| word.eq_ignore_ascii_case(b"TIME"))?;
    let mut tokens = Tokenizer::new(&Grammar, query).tokenize_with_location().ok()?;
    rewrite(&mut tokens).then_some(tokens)
}

/// Fails if the clause follows an alias, where it parses as a list of column names.
pub fn check_place(factor: &TableFactor) -> Result<()> {
    use TableFactor::{Derived, Function, NestedJoin, Table, UNNEST};
    let (Table { alias, .. }
    | Derived { alias, .. }
    | NestedJoin { alias, .. }
    | Function { alias, .. }
    | UNNEST { alias, .. }) = factor
    else {
        return Ok(());
    };
    if alias.iter().flat_map(|alias| &alias.columns).any(|column| column.name.value == MARKER) {
        return Err(syntax("FOR TIME AS OF cannot follow an alias; write FROM table FOR TIME AS OF \"time\" alias"));
    }
    Ok(())
}

/// Removes the clause from a parsed table's arguments, and returns its time.
pub fn take_time(arguments: &mut Option<TableFunctionArgs>) -> Result<Option<String>> {
    let is_clause = |given: &mut TableFunctionArgs| {
        given.args.first().is_some_and(|first| first.to_string() == format!("`{MARKER}`"))
    };
    let Some(mut clause) = arguments.take_if(is_clause) else { return Ok(None) };
    if let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(time)))) = clause.args.pop()
        && let Value::SingleQuotedString(time) | Value::DoubleQuotedString(time) = time.value
    {
        return Ok(Some(time));
    }
    Err(syntax("FOR TIME AS OF takes a time in quotes, such as \"2026-11-22 16:18:12\""))
}
