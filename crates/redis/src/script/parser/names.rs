//! Resolves names: to a variable of the function itself, or to one that it captures from a function around it.

use super::VariableRef;

/// The most variables of a function at one point.
const VARIABLES_MAX: usize = 200;

/// The names that are known at a point of a script.
#[derive(Debug, Default)]
pub(super) struct Names {
    /// From the outermost to the innermost.
    functions: Vec<FunctionNames>,
}

#[derive(Debug, Default)]
struct FunctionNames {
    /// In the order of declaration. A later one hides an earlier one of the same name. The index of a variable is its
    /// slot.
    variables: Vec<String>,
    slots: usize,
    captured: Vec<(String, VariableRef)>,
}

impl Names {
    pub(super) fn begin_function(&mut self) {
        self.functions.push(FunctionNames::default());
    }

    /// Returns the number of slots, and the captured variables as the function around it knows them.
    pub(super) fn end_function(&mut self) -> (usize, Vec<VariableRef>) {
        let function = self.functions.pop().unwrap_or_default();
        (function.slots, function.captured.into_iter().map(|(_, place)| place).collect())
    }

    /// Returns what [`Names::end_scope`] needs.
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
        function.slots = function.slots.max(slot + 1);
        Ok(slot)
    }

    /// The index of the innermost function that has such a variable.
    pub(super) fn find(&self, name: &str) -> Option<usize> {
        self.functions.iter().rposition(|function| function.slot(name).is_some())
    }

    /// Resolves a name. A variable of a function further out is captured by all functions in between.
    pub(super) fn resolve(&mut self, name: &str) -> Option<VariableRef> {
        let owner = self.find(name)?;
        let mut place = VariableRef::Slot(self.functions[owner].slot(name)?);
        for function in &mut self.functions[owner + 1..] {
            place = VariableRef::Captured(function.capture(name, place));
        }
        Some(place)
    }
}

impl FunctionNames {
    fn slot(&self, name: &str) -> Option<usize> {
        self.variables.iter().rposition(|variable| variable == name)
    }

    fn capture(&mut self, name: &str, place: VariableRef) -> usize {
        let known = self.captured.iter().position(|(captured, at)| captured == name && *at == place);
        known.unwrap_or_else(|| {
            self.captured.push((name.to_owned(), place));
            self.captured.len() - 1
        })
    }
}
