//! Generates programs in the supported Lua subset from random bytes.

/// Consumes one byte per choice. Once the bytes run out, it always picks the simplest option.
struct ProgramGenerator<'a> {
    bytes: std::slice::Iter<'a, u8>,
    out: String,
    variables: Vec<String>,
    depth: u32,
    name_count: usize,
}

const DEPTH_MAX: u32 = 4;

/// Generates a program that uses two keys and two arguments.
pub(crate) fn generate_program(bytes: &[u8]) -> String {
    let mut generator =
        ProgramGenerator { bytes: bytes.iter(), out: String::new(), variables: Vec::new(), depth: 0, name_count: 0 };
    generator.emit_block(6);
    generator.out.push_str("return ");
    generator.emit_expression();
    generator.out
}

impl ProgramGenerator<'_> {
    fn choose(&mut self, choices: u8) -> u8 {
        self.bytes.next().map_or(0, |byte| byte % choices)
    }

    fn emit(&mut self, text: &str) {
        self.out.push_str(text);
    }

    fn new_name(&mut self) -> String {
        self.name_count += 1;
        format!("v{}", self.name_count)
    }

    fn emit_block(&mut self, statements: u8) {
        let outer_variables = self.variables.len();
        for _ in 0..self.choose(statements) {
            self.emit_statement();
        }
        self.variables.truncate(outer_variables);
    }

    fn emit_statement(&mut self) {
        if self.depth == DEPTH_MAX {
            return self.emit_local();
        }
        self.depth += 1;
        match self.choose(9) {
            0 | 1 => self.emit_local(),
            2 | 3 => {
                self.emit("if ");
                self.emit_expression();
                self.emit(" then ");
                self.emit_block(3);
                if self.choose(2) == 1 {
                    self.emit(" else ");
                    self.emit_block(3);
                }
                self.emit(" end ");
            }
            4 => {
                let (key, value) = (self.new_name(), self.new_name());
                let over = ["KEYS", "ARGV", "{1, 2, 3}"][usize::from(self.choose(3))];
                self.emit(&format!("for {key}, {value} in ipairs({over}) do "));
                let outer_variables = self.variables.len();
                self.variables.extend([key, value]);
                self.emit_block(3);
                self.variables.truncate(outer_variables);
                self.emit(" end ");
            }
            5 => {
                let number = self.new_name();
                self.emit(&format!("for {number} = 1, 3 do "));
                self.variables.push(number);
                self.emit_block(3);
                self.variables.pop();
                self.emit(" end ");
            }
            6 => {
                self.emit_call();
                self.emit(" ");
            }
            7 if !self.variables.is_empty() => {
                let variable = self.choose_variable();
                self.emit(&format!("{variable} = "));
                self.emit_expression();
                self.emit(" ");
            }
            _ => {
                self.emit("if ");
                self.emit_expression();
                self.emit(" then return ");
                self.emit_expression();
                self.emit(" end ");
            }
        }
        self.depth -= 1;
    }

    fn emit_local(&mut self) {
        let name = self.new_name();
        self.emit(&format!("local {name} = "));
        self.emit_expression();
        self.emit(" ");
        self.variables.push(name);
    }

    fn choose_variable(&mut self) -> String {
        let count = u8::try_from(self.variables.len()).unwrap_or(u8::MAX);
        let index = self.choose(count.max(1));
        self.variables.get(usize::from(index)).cloned().unwrap_or_else(|| "nil".into())
    }

    fn emit_key(&mut self) {
        let key = ["KEYS[1]", "KEYS[2]"][usize::from(self.choose(2))];
        self.emit(key);
    }

    fn emit_call(&mut self) {
        let function = if self.choose(4) == 3 { "redis.pcall" } else { "redis.call" };
        self.emit(function);
        match self.choose(12) {
            0 | 1 => {
                self.emit("('GET', ");
                self.emit_key();
            }
            2 => {
                self.emit("('SET', ");
                self.emit_key();
                self.emit(", ARGV[1], 'PX', ARGV[2]");
            }
            3 => {
                self.emit("('SET', ");
                self.emit_key();
                self.emit(", ARGV[1], 'NX', 'PX', 60000");
            }
            4 => {
                self.emit("('DEL', ");
                self.emit_key();
            }
            5 => {
                self.emit("('UNLINK', unpack(KEYS)");
            }
            6 => {
                self.emit("('EXISTS', ");
                self.emit_key();
            }
            7 => {
                self.emit("('PEXPIRE', ");
                self.emit_key();
                self.emit(", ");
                self.emit_expression();
            }
            8 => {
                self.emit("('MGET', KEYS[2], ");
                self.emit_key();
            }
            9 => {
                self.emit("('MSETNX', KEYS[1], ARGV[1], KEYS[2], ARGV[1]");
            }
            10 => {
                self.emit("('GETRANGE', ");
                self.emit_key();
                let range = [", 0, -1", ", 0, 0", ", 1, 5"][usize::from(self.choose(3))];
                self.emit(range);
            }
            _ => {
                self.emit("('STRLEN', ");
                self.emit_key();
            }
        }
        self.emit(")");
    }

    fn emit_expression(&mut self) {
        if self.depth == DEPTH_MAX {
            return self.emit_leaf();
        }
        self.depth += 1;
        match self.choose(10) {
            0 | 1 => self.emit_leaf(),
            2 | 3 => self.emit_call(),
            4 | 5 => {
                self.emit("(");
                self.emit_expression();
                let operator =
                    [" == ", " ~= ", " and ", " or ", " .. ", " + ", " - ", " * ", " < ", " >= ", " / ", " % "]
                        [usize::from(self.choose(12))];
                self.emit(operator);
                self.emit_expression();
                self.emit(")");
            }
            6 => {
                let before = ["not ", "- ", "tonumber(", "tostring(", "type(", "string.sub(", "math.floor("];
                let before = before[usize::from(self.choose(7))];
                self.emit(before);
                self.emit_expression();
                self.emit(if before.contains("sub") {
                    ", 1, 3)"
                } else if before.contains('(') {
                    ")"
                } else {
                    ""
                });
            }
            7 => {
                self.emit("{");
                for _ in 0..self.choose(4) {
                    self.emit_expression();
                    self.emit(", ");
                }
                self.emit("}");
            }
            8 => {
                self.emit("#KEYS");
            }
            _ => {
                self.emit("(");
                self.emit_expression();
                self.emit(" == ARGV[1])");
            }
        }
        self.depth -= 1;
    }

    fn emit_leaf(&mut self) {
        let leaf = match self.choose(11) {
            0 => "ARGV[1]",
            1 => "ARGV[2]",
            2 => "KEYS[1]",
            3 => "nil",
            4 => "false",
            5 => "true",
            6 => "1",
            7 => "30000",
            8 => "'me'",
            9 => "2.5",
            _ => return self.emit_variable(),
        };
        self.emit(leaf);
    }

    fn emit_variable(&mut self) {
        let variable = self.choose_variable();
        self.emit(&variable);
    }
}
