//! Recursive descent parser for load expressions, from the lowest operator precedence to the highest.

use super::functions::FUNCTIONS;
use super::number::{Number, Operation};
use super::{Comparison, MAX_PARTS, Part, Value, cast, of_truth};
use crate::load::stream::words::Words;
use coffer_stdx::{Error, Result};
use std::cmp::Ordering;

/// Functions that need no parentheses.
const BARE: [&str; 2] = ["current_timestamp", "current_date"];

pub(super) fn parse(text: &str, names: &[String], constants: &[(String, Option<String>)]) -> Result<Part> {
    let mut parser = Parser { words: Words::new("columns", text), names, constants, parts: 0 };
    let root = parser.disjunction()?;
    if parser.words.at_end() { Ok(root) } else { Err(parser.words.unexpected("an operator or the end")) }
}

struct Parser<'a> {
    words: Words<'a>,
    names: &'a [String],
    constants: &'a [(String, Option<String>)],
    parts: usize,
}

impl Parser<'_> {
    /// Count one more node against the limit. Every recursive path calls this, which bounds the depth.
    fn count(&mut self) -> Result<()> {
        self.parts += 1;
        if self.parts <= MAX_PARTS {
            return Ok(());
        }
        Err(Error::limit(format!("header 'columns': an expression of more than {MAX_PARTS} parts")))
    }

    fn need_sign(&mut self, sign: &str) -> Result<()> {
        if self.words.eat_sign(sign) { Ok(()) } else { Err(self.words.unexpected(&format!("'{sign}'"))) }
    }

    fn need_keyword(&mut self, word: &str) -> Result<()> {
        if self.words.eat_keyword(word) { Ok(()) } else { Err(self.words.unexpected(word)) }
    }

    fn disjunction(&mut self) -> Result<Part> {
        let mut left = self.conjunction()?;
        while self.words.eat_keyword("OR") {
            self.count()?;
            left = Part::Or([left, self.conjunction()?].map(Box::new));
        }
        Ok(left)
    }

    fn conjunction(&mut self) -> Result<Part> {
        let mut left = self.negation()?;
        while self.words.eat_keyword("AND") {
            self.count()?;
            left = Part::And([left, self.negation()?].map(Box::new));
        }
        Ok(left)
    }

    fn negation(&mut self) -> Result<Part> {
        if !self.words.eat_keyword("NOT") {
            return self.comparison();
        }
        self.count()?;
        self.negation().map(|part| Part::Not(Box::new(part)))
    }

    fn comparison(&mut self) -> Result<Part> {
        let left = self.sum()?;
        // Try longer operators first.
        let signs: [(&str, Comparison); 7] = [
            ("<>", Ordering::is_ne),
            ("!=", Ordering::is_ne),
            ("<=", Ordering::is_le),
            (">=", Ordering::is_ge),
            ("=", Ordering::is_eq),
            ("<", Ordering::is_lt),
            (">", Ordering::is_gt),
        ];
        if let Some((_, holds)) = signs.into_iter().find(|(sign, _)| self.words.eat_sign(sign)) {
            return Ok(Part::Compare(holds, [left, self.sum()?].map(Box::new)));
        }
        if !self.words.eat_keyword("IS") {
            return Ok(left);
        }
        let not = self.words.eat_keyword("NOT");
        self.need_keyword("NULL")?;
        let is_null = Part::IsNull(Box::new(left));
        Ok(if not { Part::Not(Box::new(is_null)) } else { is_null })
    }

    fn sum(&mut self) -> Result<Part> {
        let mut left = self.product()?;
        loop {
            let operation = if self.words.eat_sign("+") {
                Operation::Add
            } else if self.words.eat_sign("-") {
                Operation::Subtract
            } else {
                return Ok(left);
            };
            left = Part::Calculate(operation, [left, self.product()?].map(Box::new));
        }
    }

    fn product(&mut self) -> Result<Part> {
        let mut left = self.primary()?;
        loop {
            let operation = if self.words.eat_sign("*") {
                Operation::Multiply
            } else if self.words.eat_sign("/") {
                Operation::Divide
            } else if self.words.eat_sign("%") || self.words.eat_keyword("MOD") {
                Operation::Remainder
            } else if self.words.eat_keyword("DIV") {
                Operation::DivideWhole
            } else {
                return Ok(left);
            };
            left = Part::Calculate(operation, [left, self.primary()?].map(Box::new));
        }
    }

    fn primary(&mut self) -> Result<Part> {
        self.count()?;
        if self.words.eat_sign("-") {
            let zero = Part::Value(Value::Number(Number::whole(0)));
            return Ok(Part::Calculate(Operation::Subtract, [zero, self.primary()?].map(Box::new)));
        }
        if self.words.eat_sign("(") {
            let inner = self.disjunction()?;
            return self.need_sign(")").map(|()| inner);
        }
        if let Some(text) = self.words.maybe_quoted()? {
            return Ok(Part::Value(Value::Text(text)));
        }
        if let Some(number) = self.words.maybe_number() {
            let parsed = Number::parse(number).ok_or_else(|| self.words.unexpected("a smaller number"))?;
            return Ok(Part::Value(Value::Number(parsed)));
        }
        for (word, value) in [("NULL", Value::Null), ("TRUE", of_truth(Some(true))), ("FALSE", of_truth(Some(false)))] {
            if self.words.eat_keyword(word) {
                return Ok(Part::Value(value));
            }
        }
        if self.words.eat_keyword("CASE") {
            return self.cases();
        }
        let (name, quoted) = self.words.symbol()?;
        if !quoted && self.words.eat_sign("(") {
            if name.eq_ignore_ascii_case("cast") {
                return self.cast();
            }
            let arguments = self.arguments()?;
            return call(&name, arguments);
        }
        if let Some((_, value)) = self.constants.iter().find(|(known, _)| known.eq_ignore_ascii_case(&name)) {
            return Ok(Part::Value(value.clone().map_or(Value::Null, Value::Text)));
        }
        let position = |name: &str| self.names.iter().position(|known| known.eq_ignore_ascii_case(name));
        let loosely = || self.names.iter().position(|known| known.trim_end().eq_ignore_ascii_case(name.trim_end()));
        match position(&name).or_else(loosely) {
            Some(at) => Ok(Part::Column(at)),
            None if !quoted && BARE.iter().any(|known| known.eq_ignore_ascii_case(&name)) => call(&name, Vec::new()),
            None => {
                let names = self.names.join(", ");
                Err(Error::invalid(format!("columns: '{name}' is no column of the file; those are {names}")))
            }
        }
    }

    /// Parse `value AS type)`.
    fn cast(&mut self) -> Result<Part> {
        let value = self.disjunction()?;
        self.need_keyword("AS")?;
        let name = self.words.symbol()?.0.to_ascii_lowercase();
        if name == "signed" && !self.words.eat_keyword("INTEGER") {
            self.words.eat_keyword("INT");
        }
        let mut numbers = Vec::new();
        if self.words.eat_sign("(") {
            while numbers.is_empty() || self.words.eat_sign(",") {
                self.count()?;
                let number = self.words.maybe_number().and_then(|digits| digits.parse().ok());
                numbers.push(number.ok_or_else(|| self.words.unexpected("a length or precision"))?);
            }
            self.need_sign(")")?;
        }
        let kind = cast::target(&name, &numbers).ok_or_else(|| {
            Error::not_supported(format!(
                "columns: CAST to this '{name}' type is not supported; use BOOLEAN, a signed integer type, FLOAT, DOUBLE, \
                 DECIMAL of up to 38 digits, DATE, DATETIME(0) to DATETIME(6), a text type or JSON"
            ))
        })?;
        self.need_sign(")").map(|()| Part::Cast(Box::new(value), kind))
    }

    fn cases(&mut self) -> Result<Part> {
        let mut cases = Vec::new();
        while cases.is_empty() || self.words.eat_keyword("WHEN") {
            if cases.is_empty() {
                self.need_keyword("WHEN")?;
            }
            let condition = self.disjunction()?;
            self.need_keyword("THEN")?;
            cases.push((condition, self.disjunction()?));
        }
        let last = if self.words.eat_keyword("ELSE") { self.disjunction()? } else { Part::Value(Value::Null) };
        self.need_keyword("END")?;
        Ok(Part::Choose(cases, Box::new(last)))
    }

    /// Parse a function's arguments, after the opening parenthesis.
    fn arguments(&mut self) -> Result<Vec<Part>> {
        let mut parts = Vec::new();
        if self.words.eat_sign(")") {
            return Ok(parts);
        }
        loop {
            parts.push(self.disjunction()?);
            if !self.words.eat_sign(",") {
                return self.need_sign(")").map(|()| parts);
            }
        }
    }
}

fn call(name: &str, arguments: Vec<Part>) -> Result<Part> {
    let (name, count) = (name.to_ascii_lowercase(), arguments.len());
    let refused = || Error::invalid(format!("columns: {name}() does not take {count} arguments"));
    match name.as_str() {
        "if" => {
            let [condition, then, last] = <[Part; 3]>::try_from(arguments).map_err(|_| refused())?;
            Ok(Part::Choose(vec![(condition, then)], Box::new(last)))
        }
        "nullif" => Ok(Part::NullIf(<[Part; 2]>::try_from(arguments).map_err(|_| refused())?.map(Box::new))),
        "ifnull" | "nvl" if count != 2 => Err(refused()),
        "coalesce" if count == 0 => Err(refused()),
        "ifnull" | "nvl" | "coalesce" => Ok(Part::Coalesce(arguments)),
        _ => {
            let Some(function) = FUNCTIONS.iter().find(|function| function.name == name) else {
                let names = FUNCTIONS.iter().map(|function| function.name).collect::<Vec<_>>().join(", ");
                return Err(Error::not_supported(format!(
                    "columns: function '{name}' is not supported; there are coalesce, if, ifnull, nullif, nvl, {names}"
                )));
            };
            let (least, most) = function.arguments;
            if (least..=most).contains(&count) { Ok(Part::Call(function, arguments)) } else { Err(refused()) }
        }
    }
}
