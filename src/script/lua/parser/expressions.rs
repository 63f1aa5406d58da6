//! Parsing of expressions: operator precedence, table constructors, indexing and calls.

use super::{Parser, Result};
use crate::lua::lexer::Token;
use crate::lua::syntax::{Binary, Expression, Field, Suffix, Unary};

/// The precedence of `not`, `#` and unary `-`.
const UNARY_PRECEDENCE: u8 = 8;

impl Parser<'_> {
    pub(super) fn expressions(&mut self) -> Result<Vec<Expression>> {
        let mut all = vec![self.expression()?];
        while self.take(",")? {
            all.push(self.expression()?);
        }
        Ok(all)
    }

    pub(super) fn expression(&mut self) -> Result<Expression> {
        self.subexpression(0)
    }

    /// Parses an expression whose operators have a higher precedence than `limit`.
    fn subexpression(&mut self, limit: u8) -> Result<Expression> {
        self.enter()?;
        let line = self.lexer.line();
        let unary = match self.token {
            Token::Keyword("not") => Some(Unary::Not),
            Token::Symbol("-") => Some(Unary::Minus),
            Token::Symbol("#") => Some(Unary::Length),
            _ => None,
        };
        let first = match unary {
            Some(operator) => {
                self.advance()?;
                let operand = self.subexpression(UNARY_PRECEDENCE)?;
                match (operator, &operand) {
                    (Unary::Minus, Expression::Number(number)) => Expression::Number(-number),
                    _ => Expression::Unary(operator, Box::new(operand), line),
                }
            }
            None => self.simple()?,
        };
        let mut rest = Vec::new();
        while let Token::Keyword(sign) | Token::Symbol(sign) = self.token
            && let Some(operator) = Binary::of(sign)
            && operator.precedence().0 > limit
        {
            let line = self.lexer.line();
            self.advance()?;
            rest.push((operator, self.subexpression(operator.precedence().1)?, line));
        }
        self.levels -= 1;
        Ok(if rest.is_empty() { first } else { Expression::Chain(Box::new(first), rest) })
    }

    fn simple(&mut self) -> Result<Expression> {
        let line = self.lexer.line();
        let value = match &self.token {
            Token::Number(number) => Expression::Number(*number),
            Token::Text(text) => Expression::Text(text.clone()),
            Token::Keyword("nil") => Expression::Nil,
            Token::Keyword("true") => Expression::Boolean(true),
            Token::Keyword("false") => Expression::Boolean(false),
            Token::Symbol("...") => {
                if self.functions.last().is_none_or(|function| !function.tree.is_variadic) {
                    let text = "cannot use '...' outside a vararg function";
                    return Err(self.lexer.error(text));
                }
                Expression::Varargs
            }
            Token::Symbol("{") => return self.table(),
            Token::Keyword("function") => {
                self.advance()?;
                return Ok(Expression::Function(Box::new(self.function_body(false, line)?)));
            }
            _ => return self.suffixed(),
        };
        self.advance()?;
        Ok(value)
    }

    fn table(&mut self) -> Result<Expression> {
        let line = self.lexer.line();
        self.expect("{")?;
        let mut fields = Vec::new();
        while !self.is("}") {
            fields.push(self.field()?);
            if !self.take(",")? && !self.take(";")? {
                break;
            }
        }
        self.close("}", "{", line)?;
        Ok(Expression::Table(fields, line))
    }

    fn field(&mut self) -> Result<Field> {
        if self.take("[")? {
            let key = self.expression()?;
            self.expect("]")?;
            self.expect("=")?;
            return Ok(Field::Pair(key, self.expression()?));
        }
        if let Token::Name(name) = &self.token {
            let mut ahead = self.lexer.clone();
            if ahead.next()? == Token::Symbol("=") {
                let name = name.clone();
                self.advance()?;
                self.advance()?;
                return Ok(Field::Pair(Expression::Text(name), self.expression()?));
            }
        }
        Ok(Field::Item(self.expression()?))
    }

    /// Parses a name or a parenthesized expression, with its index and call suffixes.
    pub(super) fn suffixed(&mut self) -> Result<Expression> {
        let line = self.lexer.line();
        let first = if self.take("(")? {
            let inner = self.expression()?;
            self.close(")", "(", line)?;
            Expression::Parenthesized(Box::new(inner))
        } else if matches!(self.token, Token::Name(_)) {
            let name = self.name()?;
            self.resolve(name)?
        } else {
            return Err(self.lexer.error("unexpected symbol"));
        };
        let mut suffixes = Vec::new();
        loop {
            let line = self.lexer.line();
            let suffix = match &self.token {
                Token::Symbol(".") => {
                    self.advance()?;
                    Suffix::Index(Expression::Text(self.name()?))
                }
                Token::Symbol("[") => {
                    self.advance()?;
                    let key = self.expression()?;
                    self.expect("]")?;
                    Suffix::Index(key)
                }
                Token::Symbol(":") => {
                    self.advance()?;
                    let name = self.name()?;
                    Suffix::Method(name, self.arguments()?)
                }
                Token::Symbol("(" | "{") | Token::Text(_) => Suffix::Call(self.arguments()?),
                _ => break,
            };
            suffixes.push((suffix, line));
        }
        Ok(if suffixes.is_empty() {
            first
        } else {
            Expression::Suffixed(Box::new(first), suffixes)
        })
    }

    fn arguments(&mut self) -> Result<Vec<Expression>> {
        let line = self.lexer.line();
        match &self.token {
            Token::Text(text) => {
                let text = text.clone();
                self.advance()?;
                Ok(vec![Expression::Text(text)])
            }
            Token::Symbol("{") => Ok(vec![self.table()?]),
            Token::Symbol("(") => {
                if line != self.last_line {
                    let text = "ambiguous syntax (function call x new statement)";
                    return Err(self.lexer.error(text));
                }
                self.advance()?;
                let all = if self.is(")") { Vec::new() } else { self.expressions()? };
                self.close(")", "(", line)?;
                Ok(all)
            }
            _ => Err(self.lexer.error("function arguments expected")),
        }
    }
}
