//! The parser, which turns source code into a syntax tree. Error messages match Lua 5.1.
//!
//! This file parses statements and resolves names; `expressions` parses expressions.

mod expressions;

use super::lexer::{Lexer, SyntaxError, Token};
use super::syntax::{
    Block, Capture, Expression, FunctionTree, Local, Statement, StatementKind, Suffix,
};
use super::text::Text;

/// The maximum nesting depth of blocks and expressions.
const LEVELS_MAX: usize = 200;
/// Maximum local variables in scope in one function.
const LOCALS_MAX: usize = 200;
/// Maximum upvalues of one function.
const CAPTURES_MAX: usize = 60;

type Result<T> = std::result::Result<T, SyntaxError>;

struct Parser<'s> {
    lexer: Lexer<'s>,
    token: Token,
    /// The line of the previous token.
    last_line: u32,
    /// The functions being parsed, innermost last.
    functions: Vec<FunctionScope>,
    levels: usize,
}

/// A function that is being parsed.
#[derive(Default)]
struct FunctionScope {
    tree: FunctionTree,
    /// The variables in scope. Later ones shadow earlier ones.
    visible: Vec<(Text, usize)>,
    loops: usize,
}

/// Parses a script.
pub(super) fn parse(source: &[u8]) -> Result<FunctionTree> {
    let mut lexer = Lexer::new(source);
    let token = lexer.next()?;
    let main = FunctionScope {
        tree: FunctionTree { is_variadic: true, ..FunctionTree::default() },
        ..FunctionScope::default()
    };
    let mut parser = Parser { lexer, token, last_line: 1, functions: vec![main], levels: 0 };
    let body = parser.block()?;
    if parser.token != Token::End {
        return Err(parser.expected("<eof>"));
    }
    let mut tree = parser.functions.pop().unwrap_or_default().tree;
    tree.body = body;
    tree.end_line = parser.lexer.line();
    Ok(tree)
}

impl Parser<'_> {
    fn advance(&mut self) -> Result<Token> {
        self.last_line = self.lexer.line();
        let next = self.lexer.next()?;
        Ok(std::mem::replace(&mut self.token, next))
    }

    fn is(&self, token: &str) -> bool {
        matches!(self.token, Token::Keyword(it) | Token::Symbol(it) if it == token)
    }

    fn take(&mut self, token: &str) -> Result<bool> {
        let is_it = self.is(token);
        if is_it {
            self.advance()?;
        }
        Ok(is_it)
    }

    fn expect(&mut self, token: &str) -> Result<()> {
        if self.take(token)? { Ok(()) } else { Err(self.expected(token)) }
    }

    /// Expects the token that closes the construct `opened` at `line`.
    fn close(&mut self, token: &str, opened: &str, line: u32) -> Result<()> {
        if self.take(token)? {
            return Ok(());
        }
        if line == self.lexer.line() {
            return Err(self.expected(token));
        }
        let text = format!("'{token}' expected (to close '{opened}' at line {line})");
        Err(self.lexer.error(&text))
    }

    fn expected(&self, token: &str) -> SyntaxError {
        self.lexer.error(&format!("'{token}' expected"))
    }

    fn name(&mut self) -> Result<Text> {
        if !matches!(self.token, Token::Name(_)) {
            return Err(self.lexer.error("'<name>' expected"));
        }
        match self.advance()? {
            Token::Name(name) => Ok(name),
            _ => Err(self.expected("<name>")),
        }
    }

    fn enter(&mut self) -> Result<()> {
        self.levels += 1;
        if self.levels > LEVELS_MAX {
            let text = "chunk has too many syntax levels".to_owned();
            return Err(SyntaxError { text, line: self.lexer.line() });
        }
        Ok(())
    }

    fn function(&mut self) -> Option<&mut FunctionScope> {
        self.functions.last_mut()
    }

    /// Declares a local variable, which is not in scope yet. Returns its number.
    fn declare(&mut self, name: Text) -> usize {
        let Some(function) = self.function() else { return 0 };
        function.tree.locals.push(Local { name, is_captured: false });
        function.tree.locals.len() - 1
    }

    /// Brings the local variable with the number `first`, and all declared after it, into scope.
    fn bring_into_scope(&mut self, first: usize) -> Result<()> {
        let Some(function) = self.function() else { return Ok(()) };
        let new = function.tree.locals.iter().enumerate().skip(first);
        let new: Vec<_> = new.map(|(number, local)| (local.name.clone(), number)).collect();
        function.visible.extend(new);
        if function.visible.len() > LOCALS_MAX {
            let place = match function.tree.line {
                0 => "main function".to_owned(),
                line => format!("function at line {line}"),
            };
            let text = format!("too many local variables (limit is {LOCALS_MAX}) in {place}");
            return Err(self.lexer.error(&text));
        }
        Ok(())
    }

    /// Resolves a name to a local variable, an upvalue or a global.
    fn resolve(&mut self, name: Text) -> Result<Expression> {
        let depth = self.functions.len();
        let found = self.functions.iter_mut().enumerate().rev().find_map(|(at, function)| {
            let local = function.visible.iter().rfind(|(it, _)| *it == name);
            let local = local.map(|(_, number)| *number);
            let number = local.or_else(|| implicit_arg(&mut function.tree, &name));
            number.map(|number| (at, number))
        });
        let Some((at, number)) = found else { return Ok(Expression::Global(name)) };
        if at + 1 == depth {
            return Ok(Expression::Local(number));
        }
        if let Some(local) =
            self.functions.get_mut(at).and_then(|open| open.tree.locals.get_mut(number))
        {
            local.is_captured = true;
        }
        // Each function inside the one that declares the variable, down to the current function,
        // captures the variable and passes it on to the next.
        let mut number = number;
        let mut is_local = true;
        let mut is_full = None;
        for function in self.functions.iter_mut().skip(at + 1) {
            let captures = &mut function.tree.captures;
            let known =
                captures.iter().position(|it| (it.is_local, it.number) == (is_local, number));
            number = known.unwrap_or_else(|| {
                captures.push(Capture { name: name.clone(), is_local, number });
                captures.len() - 1
            });
            is_local = false;
            if captures.len() > CAPTURES_MAX {
                is_full = Some(function.tree.line);
            }
        }
        if let Some(line) = is_full {
            let text = format!("function at line {line} has more than {CAPTURES_MAX} upvalues");
            return Err(self.lexer.error(&text));
        }
        Ok(Expression::Captured(number))
    }

    fn ends_block(&self) -> bool {
        self.token == Token::End
            || ["end", "else", "elseif", "until"].iter().any(|word| self.is(word))
    }

    /// Parses statements up to the keyword that ends the block. Their variables then go out of
    /// scope.
    fn block(&mut self) -> Result<Block> {
        let seen = self.function().map_or(0, |function| function.visible.len());
        let block = self.statements()?;
        self.truncate_scope(seen);
        Ok(block)
    }

    fn truncate_scope(&mut self, seen: usize) {
        if let Some(function) = self.function() {
            function.visible.truncate(seen);
        }
    }

    fn statements(&mut self) -> Result<Block> {
        self.enter()?;
        let mut block = Block::new();
        while !self.ends_block() {
            let line = self.lexer.line();
            let kind = self.statement()?;
            let is_last = matches!(kind, StatementKind::Return(_) | StatementKind::Break);
            block.push(Statement { line, kind });
            self.take(";")?;
            if is_last {
                break;
            }
        }
        self.levels -= 1;
        Ok(block)
    }

    fn statement(&mut self) -> Result<StatementKind> {
        let line = self.lexer.line();
        let Token::Keyword(word) = self.token else { return self.plain_statement() };
        match word {
            "if" => self.if_statement(line),
            "while" => {
                self.advance()?;
                let condition = self.expression()?;
                self.expect("do")?;
                let body = self.loop_body()?;
                self.close("end", "while", line)?;
                Ok(StatementKind::While(condition, body))
            }
            "do" => {
                self.advance()?;
                let body = self.block()?;
                self.close("end", "do", line)?;
                Ok(StatementKind::Do(body))
            }
            "for" => self.for_loop(line),
            "repeat" => self.repeat(line),
            "function" => self.named_function(line),
            "local" => self.local(),
            "return" => {
                self.advance()?;
                let is_empty = self.ends_block() || self.is(";");
                let values = if is_empty { Vec::new() } else { self.expressions()? };
                Ok(StatementKind::Return(values))
            }
            "break" => {
                self.advance()?;
                if self.function().is_none_or(|function| function.loops == 0) {
                    return Err(self.lexer.error("no loop to break"));
                }
                Ok(StatementKind::Break)
            }
            _ => self.plain_statement(),
        }
    }

    /// Parses an assignment or a call.
    fn plain_statement(&mut self) -> Result<StatementKind> {
        let first = self.suffixed()?;
        if !self.is("=") && !self.is(",") {
            return match first {
                first if first.is_multi_valued() => Ok(StatementKind::Call(first)),
                first if first.is_assignable() => Err(self.expected("=")),
                _ => Err(self.lexer.error("syntax error")),
            };
        }
        let mut targets = vec![first];
        while self.take(",")? {
            targets.push(self.suffixed()?);
            if targets.len() > LEVELS_MAX {
                return Err(self.lexer.error("too many variables in assignment"));
            }
        }
        if !targets.iter().all(Expression::is_assignable) {
            return Err(self.lexer.error("syntax error"));
        }
        self.expect("=")?;
        Ok(StatementKind::Assign(targets, self.expressions()?))
    }

    fn if_statement(&mut self, line: u32) -> Result<StatementKind> {
        let mut parts = Vec::new();
        loop {
            self.advance()?;
            let condition = self.expression()?;
            self.expect("then")?;
            parts.push((condition, self.block()?));
            if !self.is("elseif") {
                break;
            }
        }
        let otherwise = if self.take("else")? { self.block()? } else { Block::new() };
        self.close("end", "if", line)?;
        Ok(StatementKind::If(parts, otherwise))
    }

    fn loop_body(&mut self) -> Result<Block> {
        self.change_loops(1);
        let body = self.block()?;
        self.change_loops(-1);
        Ok(body)
    }

    fn change_loops(&mut self, by: isize) {
        if let Some(function) = self.function() {
            function.loops = function.loops.saturating_add_signed(by);
        }
    }

    fn repeat(&mut self, line: u32) -> Result<StatementKind> {
        self.advance()?;
        let seen = self.function().map_or(0, |function| function.visible.len());
        self.change_loops(1);
        let body = self.statements()?;
        self.change_loops(-1);
        self.close("until", "repeat", line)?;
        let condition = self.expression()?;
        self.truncate_scope(seen);
        Ok(StatementKind::Repeat(body, condition))
    }

    fn for_loop(&mut self, line: u32) -> Result<StatementKind> {
        self.advance()?;
        let first_name = self.name()?;
        let seen = self.function().map_or(0, |function| function.visible.len());
        let kind = if self.take("=")? {
            let start = self.expression()?;
            self.expect(",")?;
            let limit = self.expression()?;
            let step = if self.take(",")? { self.expression()? } else { Expression::Number(1.0) };
            self.expect("do")?;
            let variable = self.declare(first_name);
            self.bring_into_scope(variable)?;
            StatementKind::NumericFor(variable, Box::new([start, limit, step]), self.loop_body()?)
        } else if self.is(",") || self.is("in") {
            let mut names = vec![first_name];
            while self.take(",")? {
                names.push(self.name()?);
            }
            self.expect("in")?;
            let values = self.expressions()?;
            self.expect("do")?;
            let count = names.len();
            let numbers: Vec<usize> = names.into_iter().map(|name| self.declare(name)).collect();
            let first = numbers.first().copied().unwrap_or_default();
            self.bring_into_scope(first)?;
            StatementKind::GenericFor(first, count, values, self.loop_body()?)
        } else {
            return Err(self.lexer.error("'=' or 'in' expected"));
        };
        self.truncate_scope(seen);
        self.close("end", "for", line)?;
        Ok(kind)
    }

    fn named_function(&mut self, line: u32) -> Result<StatementKind> {
        self.advance()?;
        let name = self.name()?;
        let first = self.resolve(name)?;
        let mut suffixes = Vec::new();
        let mut is_method = false;
        while !is_method && (self.is(".") || self.is(":")) {
            is_method = self.is(":");
            self.advance()?;
            suffixes.push((Suffix::Index(Expression::Text(self.name()?)), line));
        }
        let function = self.function_body(is_method, line)?;
        let target = if suffixes.is_empty() {
            first
        } else {
            Expression::Suffixed(Box::new(first), suffixes)
        };
        let function = Expression::Function(Box::new(function));
        Ok(StatementKind::Assign(vec![target], vec![function]))
    }

    fn local(&mut self) -> Result<StatementKind> {
        self.advance()?;
        if self.take("function")? {
            let line = self.lexer.line();
            let name = self.name()?;
            let variable = self.declare(name);
            self.bring_into_scope(variable)?;
            let function = self.function_body(false, line)?;
            return Ok(StatementKind::LocalFunction(variable, Box::new(function)));
        }
        let mut names = vec![self.name()?];
        while self.take(",")? {
            names.push(self.name()?);
        }
        let values = if self.take("=")? { self.expressions()? } else { Vec::new() };
        let count = names.len();
        let numbers: Vec<usize> = names.into_iter().map(|name| self.declare(name)).collect();
        let first = numbers.first().copied().unwrap_or_default();
        self.bring_into_scope(first)?;
        Ok(StatementKind::Local(first, count, values))
    }

    /// Parses the parameters and the body of a function.
    fn function_body(&mut self, is_method: bool, line: u32) -> Result<FunctionTree> {
        let tree = FunctionTree { line, ..FunctionTree::default() };
        self.functions.push(FunctionScope { tree, ..FunctionScope::default() });
        if is_method {
            self.declare("self".into());
        }
        self.expect("(")?;
        let mut is_variadic = false;
        while !self.is(")") {
            if self.take("...")? {
                is_variadic = true;
                break;
            }
            if !matches!(self.token, Token::Name(_)) {
                return Err(self.lexer.error("<name> or '...' expected"));
            }
            let name = self.name()?;
            self.declare(name);
            if !self.take(",")? {
                break;
            }
            if self.is(")") {
                return Err(self.lexer.error("<name> or '...' expected"));
            }
        }
        self.expect(")")?;
        if let Some(function) = self.function() {
            function.tree.is_variadic = is_variadic;
            function.tree.parameters = function.tree.locals.len();
        }
        self.bring_into_scope(0)?;
        let body = self.block()?;
        let end_line = self.lexer.line();
        self.close("end", "function", line)?;
        let tree = self.functions.pop().unwrap_or_default().tree;
        Ok(FunctionTree { body, end_line, ..tree })
    }
}

/// Returns the number of the local `arg`, if that is `name` and the function has one. Lua 5.1 gives
/// each variadic function, except the main one, this table of its arguments. The local is declared
/// at its first use, so that other functions do not build the table.
fn implicit_arg(tree: &mut FunctionTree, name: &Text) -> Option<usize> {
    if **name != *b"arg" || !tree.is_variadic || tree.line == 0 {
        return None;
    }
    Some(*tree.arg.get_or_insert_with(|| {
        tree.locals.push(Local { name: name.clone(), is_captured: false });
        tree.locals.len() - 1
    }))
}
