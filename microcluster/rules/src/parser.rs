//! Builds the syntax tree of a rule.
//!
//! The parser recurses into brackets, arguments and `? :`, to a depth of at most [`HEIGHT_MAX`].

use crate::CompileError;
use crate::lexer::{Token, tokens};
use crate::names::{RESERVED, unescape};
use crate::syntax::{Expression, ExpressionKind, HEIGHT_MAX};

/// The longest text of a rule, in bytes.
const TEXT_MAX: usize = 100_000;

pub(crate) fn parse(text: &str) -> Result<Expression, CompileError> {
    if text.len() > TEXT_MAX {
        return Err(CompileError { message: format!("a rule may have at most {TEXT_MAX} bytes"), position: 0 });
    }
    let mut parser = Parser { tokens: tokens(text)?, next: 0, depth: 0 };
    let expression = parser.expression()?;
    match parser.peek() {
        Token::End => Ok(expression),
        _ => Err(parser.unexpected()),
    }
}

struct Parser<'s> {
    tokens: Vec<(Token<'s>, usize)>,
    next: usize,
    depth: usize,
}

impl<'s> Parser<'s> {
    /// `or ? expression : expression`, or what binds more tightly.
    fn expression(&mut self) -> Result<Expression, CompileError> {
        self.depth += 1;
        if self.depth > HEIGHT_MAX {
            return Err(self.error("the rule nests too deeply"));
        }
        let condition = self.binary(1)?;
        let offset = self.offset();
        let expression = if self.take("?") {
            let then = self.expression()?;
            self.expect(":")?;
            let otherwise = self.expression()?;
            Expression::new(ExpressionKind::Conditional(Box::new([condition, then, otherwise])), offset)?
        } else {
            condition
        };
        self.depth -= 1;
        Ok(expression)
    }

    /// Operators that bind at least as tightly as `lowest`. Those of one level group from the left. A chain of `&&` or
    /// `||` is one node, whatever its length.
    fn binary(&mut self, lowest: u8) -> Result<Expression, CompileError> {
        let mut left = self.unary()?;
        while let Some((symbol, level)) = self.operator().filter(|(_, level)| *level >= lowest) {
            let offset = self.offset();
            let mut operands = vec![left];
            while self.operator().is_some_and(|(next, _)| next == symbol) {
                self.next += 1;
                operands.push(self.binary(level + 1)?);
                if !matches!(symbol, "&&" | "||") {
                    break;
                }
            }
            let kind = match symbol {
                "&&" => ExpressionKind::And(operands),
                "||" => ExpressionKind::Or(operands),
                _ => ExpressionKind::Call { receiver: None, name: symbol.into(), arguments: operands },
            };
            left = Expression::new(kind, offset)?;
        }
        Ok(left)
    }

    /// The operator that comes next, and how tightly it binds.
    fn operator(&self) -> Option<(&'static str, u8)> {
        match self.peek() {
            Token::Word("in") => Some(("in", 3)),
            Token::Symbol(symbol) => {
                let level = match *symbol {
                    "||" => 1,
                    "&&" => 2,
                    "==" | "!=" | "<" | "<=" | ">" | ">=" => 3,
                    "+" | "-" => 4,
                    "*" | "/" | "%" => 5,
                    _ => return None,
                };
                Some((symbol, level))
            }
            _ => None,
        }
    }

    /// Any number of `!` or of `-`. Two of them cancel each other out.
    fn unary(&mut self) -> Result<Expression, CompileError> {
        let offset = self.offset();
        let Some(symbol) = ["!", "-"].into_iter().find(|symbol| self.take(symbol)) else { return self.postfix() };
        let mut odd = true;
        while self.take(symbol) {
            odd = !odd;
        }
        if symbol == "-"
            && odd
            && let Some(number) = self.negative_number()?
        {
            return self.members(number);
        }
        let operand = self.postfix()?;
        if !odd {
            return Ok(operand);
        }
        let name = if symbol == "-" { "negate" } else { symbol };
        let kind = ExpressionKind::Call { receiver: None, name: name.into(), arguments: vec![operand] };
        Expression::new(kind, offset)
    }

    /// The number after a minus sign: the smallest whole number has no positive counterpart.
    fn negative_number(&mut self) -> Result<Option<Expression>, CompileError> {
        let kind = match *self.peek() {
            Token::Int(digits) => ExpressionKind::Int(self.int(&format!("-{digits}"))?),
            Token::Double(digits) => ExpressionKind::Double(-self.double(digits)?),
            _ => return Ok(None),
        };
        self.next += 1;
        Expression::new(kind, self.tokens[self.next - 1].1).map(Some)
    }

    fn postfix(&mut self) -> Result<Expression, CompileError> {
        let operand = self.primary()?;
        self.members(operand)
    }

    /// Fields, elements and method calls that follow a value.
    fn members(&mut self, mut operand: Expression) -> Result<Expression, CompileError> {
        loop {
            let offset = self.offset();
            let kind = if self.take(".") {
                let optional = self.take("?");
                let name = self.word()?.to_owned();
                if !optional && self.take("(") {
                    let arguments = self.separated(")", Self::expression)?;
                    ExpressionKind::Call { receiver: Some(Box::new(operand)), name, arguments }
                } else {
                    ExpressionKind::Select { operand: Box::new(operand), field: name, optional }
                }
            } else if self.take("[") {
                let optional = self.take("?");
                let index = Box::new(self.expression()?);
                self.expect("]")?;
                ExpressionKind::Index { operand: Box::new(operand), index, optional }
            } else if let Some(name) = (*self.peek() == Token::Symbol("{")).then(|| operand.dotted()).flatten() {
                self.next += 1;
                ExpressionKind::Object(name, self.entries(Self::field_name)?)
            } else {
                return Ok(operand);
            };
            operand = Expression::new(kind, offset)?;
        }
    }

    fn primary(&mut self) -> Result<Expression, CompileError> {
        let offset = self.offset();
        if self.take("(") {
            let expression = self.expression()?;
            self.expect(")")?;
            return Ok(expression);
        }
        let kind = if self.take("[") {
            ExpressionKind::List(self.separated("]", Self::element)?)
        } else if self.take("{") {
            ExpressionKind::Map(self.entries(Self::expression)?)
        } else {
            self.take(".");
            let token = self.peek().clone();
            let kind = match token {
                Token::Word("null") => ExpressionKind::Null,
                Token::Word("true") => ExpressionKind::Bool(true),
                Token::Word("false") => ExpressionKind::Bool(false),
                Token::Word(word) if RESERVED.contains(&word) => {
                    return Err(self.error(format!("'{word}' is a reserved word")));
                }
                Token::Word(word) => ExpressionKind::Name(word.into()),
                Token::Int(digits) => ExpressionKind::Int(self.int(digits)?),
                Token::Uint(digits) => ExpressionKind::Uint(self.uint(digits)?),
                Token::Double(digits) => ExpressionKind::Double(self.double(digits)?),
                Token::Text(text) => ExpressionKind::Text(text),
                Token::Bytes(bytes) => ExpressionKind::Bytes(bytes),
                Token::Symbol(_) | Token::End => return Err(self.unexpected()),
            };
            self.next += 1;
            match kind {
                ExpressionKind::Name(name) if self.take("(") => {
                    ExpressionKind::Call { receiver: None, name, arguments: self.separated(")", Self::expression)? }
                }
                kind => kind,
            }
        };
        Expression::new(kind, offset)
    }

    /// Items between commas, up to the closing bracket.
    fn separated<T>(
        &mut self,
        close: &'static str,
        item: impl Fn(&mut Self) -> Result<T, CompileError>,
    ) -> Result<Vec<T>, CompileError> {
        let mut items = Vec::new();
        while !self.take(close) {
            items.push(item(self)?);
            if !self.take(",") {
                self.expect(close)?;
                break;
            }
        }
        Ok(items)
    }

    fn element(&mut self) -> Result<(Expression, bool), CompileError> {
        let optional = self.take("?");
        Ok((self.expression()?, optional))
    }

    /// The entries of a map or the fields of an object, up to the closing brace.
    fn entries(
        &mut self,
        key: fn(&mut Self) -> Result<Expression, CompileError>,
    ) -> Result<Vec<(Expression, Expression, bool)>, CompileError> {
        self.separated("}", |parser| {
            let optional = parser.take("?");
            let key = key(parser)?;
            parser.expect(":")?;
            Ok((key, parser.expression()?, optional))
        })
    }

    fn field_name(&mut self) -> Result<Expression, CompileError> {
        let offset = self.offset();
        Expression::new(ExpressionKind::Text(unescape(self.word()?)), offset)
    }

    fn int(&self, digits: &str) -> Result<i64, CompileError> {
        let (sign, number) = digits.strip_prefix('-').map_or(("", digits), |number| ("-", number));
        let parsed = match hexadecimal(number) {
            Some(number) => i64::from_str_radix(&format!("{sign}{number}"), 16),
            None => digits.parse(),
        };
        parsed.map_err(|_| self.error(format!("'{digits}' is not a 64-bit integer")))
    }

    fn uint(&self, digits: &str) -> Result<u64, CompileError> {
        let parsed = hexadecimal(digits).map_or_else(|| digits.parse(), |number| u64::from_str_radix(number, 16));
        parsed.map_err(|_| self.error(format!("'{digits}u' is not a 64-bit unsigned integer")))
    }

    fn double(&self, digits: &str) -> Result<f64, CompileError> {
        let finite = digits.parse().ok().filter(|number: &f64| number.is_finite());
        finite.ok_or_else(|| self.error(format!("'{digits}' is not a finite double")))
    }

    fn peek(&self) -> &Token<'s> {
        self.tokens.get(self.next).map_or(&Token::End, |(token, _)| token)
    }

    fn offset(&self) -> usize {
        self.tokens.get(self.next).map_or(0, |(_, offset)| *offset)
    }

    fn take(&mut self, symbol: &'static str) -> bool {
        let is_next = *self.peek() == Token::Symbol(symbol);
        self.next += usize::from(is_next);
        is_next
    }

    fn expect(&mut self, symbol: &'static str) -> Result<(), CompileError> {
        if self.take(symbol) { Ok(()) } else { Err(self.error(format!("expected '{symbol}'"))) }
    }

    fn word(&mut self) -> Result<&'s str, CompileError> {
        let Token::Word(word) = *self.peek() else { return Err(self.error("expected a name")) };
        self.next += 1;
        Ok(word)
    }

    fn unexpected(&self) -> CompileError {
        self.error(match self.peek() {
            Token::End => "unexpected end of the rule".into(),
            Token::Symbol(symbol) => format!("unexpected '{symbol}'"),
            _ => "expected an operator".into(),
        })
    }

    fn error(&self, message: impl Into<String>) -> CompileError {
        CompileError { message: message.into(), position: self.offset() }
    }
}

fn hexadecimal(digits: &str) -> Option<&str> {
    digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X"))
}
