//! Resolves names to local variables or to variables captured from an enclosing function.

use crate::script::ast::VariableRef;

/// The maximum number of local variables that a function can have in scope at the same time.
const VARIABLES_MAX: usize = 200;

/// The names in scope at the parser's current position.
#[derive(Debug, Default)]
pub(super) struct Scopes {
    /// Ordered from outermost to innermost.
    functions: Vec<FunctionScope>,
}

#[derive(Debug, Default)]
struct FunctionScope {
    /// The variables in declaration order, indexed by slot. A later variable shadows an earlier one of the same name.
    variables: Vec<String>,
    slot_count: usize,
    captures: Vec<(String, VariableRef)>,
}

impl Scopes {
    pub(super) fn begin_function(&mut self) {
        self.functions.push(FunctionScope::default());
    }

    /// Returns the function's slot count and its captured variables, as references in the enclosing function.
    pub(super) fn end_function(&mut self) -> (usize, Vec<VariableRef>) {
        let function = self.functions.pop().unwrap_or_default();
        (function.slot_count, function.captures.into_iter().map(|(_, variable_ref)| variable_ref).collect())
    }

    /// Returns a marker to pass to [`Scopes::end_scope`].
    pub(super) fn begin_scope(&self) -> usize {
        self.functions.last().map_or(0, |function| function.variables.len())
    }

    pub(super) fn end_scope(&mut self, scope: usize) {
        if let Some(function) = self.functions.last_mut() {
            function.variables.truncate(scope);
        }
    }

    /// Declares a variable of the innermost function. Returns its slot.
    pub(super) fn declare(&mut self, name: String) -> Result<usize, String> {
        let Some(function) = self.functions.last_mut() else { return Err("variable outside any function".into()) };
        let slot = function.variables.len();
        if slot == VARIABLES_MAX {
            return Err(format!("more than {VARIABLES_MAX} variables"));
        }
        function.variables.push(name);
        function.slot_count = function.slot_count.max(slot + 1);
        Ok(slot)
    }

    /// Returns whether no variable in scope has this name.
    pub(super) fn is_global(&self, name: &str) -> bool {
        self.declaring_function(name).is_none()
    }

    /// Returns the index of the innermost function that declares `name`.
    fn declaring_function(&self, name: &str) -> Option<usize> {
        self.functions.iter().rposition(|function| function.slot_of(name).is_some())
    }

    /// Resolves a name. A variable of an enclosing function is captured by every function in between.
    pub(super) fn resolve(&mut self, name: &str) -> Option<VariableRef> {
        let owner = self.declaring_function(name)?;
        let mut variable_ref = VariableRef::Slot(self.functions[owner].slot_of(name)?);
        for function in &mut self.functions[owner + 1..] {
            variable_ref = VariableRef::Captured(function.capture(name, variable_ref));
        }
        Some(variable_ref)
    }
}

impl FunctionScope {
    fn slot_of(&self, name: &str) -> Option<usize> {
        self.variables.iter().rposition(|variable| variable == name)
    }

    fn capture(&mut self, name: &str, variable_ref: VariableRef) -> usize {
        let existing = self.captures.iter().position(|(captured, at)| captured == name && *at == variable_ref);
        existing.unwrap_or_else(|| {
            self.captures.push((name.to_owned(), variable_ref));
            self.captures.len() - 1
        })
    }
}
