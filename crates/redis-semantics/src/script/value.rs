//! Runtime values of a script.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use bytes::Bytes;

use super::{
    ast::{Builtin, Function},
    number::{self, STRING_PRECISION},
};

/// A Lua value. Tables and functions are references.
#[derive(Debug, Clone)]
pub(super) enum Value {
    Nil,
    Boolean(bool),
    Number(f64),
    String(LuaString),
    /// An index into `Interpreter::tables`.
    Table(usize),
    Function(Rc<Closure>),
    Builtin(Builtin),
    /// See [`crate::Reply::Token`]. Any operation that needs its digits is rejected.
    Token(usize),
}

/// A string and its origin.
#[derive(Debug, Clone)]
pub(super) struct LuaString {
    pub(super) bytes: Bytes,
    pub(super) origin: StringOrigin,
}

impl LuaString {
    pub(super) fn from_number(number: f64) -> Self {
        Self { bytes: number::to_string(number, STRING_PRECISION).into(), origin: StringOrigin::Client }
    }
}

/// The provenance of a string. An owner counts as checked only if it is compared with a string that was not itself read
/// from a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StringOrigin {
    /// A literal in the script, or one of its arguments.
    Client,
    /// The value of the key with this index, or a `GETRANGE` substring of it.
    Key(usize),
    /// Computed from data that was read from keys.
    Derived,
}

impl StringOrigin {
    /// Returns the origin of a string computed from one with this origin.
    pub(super) fn to_derived(self) -> Self {
        if self == Self::Client { Self::Client } else { Self::Derived }
    }

    /// Returns the origin of a string computed from strings with both origins.
    pub(super) fn combine(self, other: Self) -> Self {
        if other == Self::Client { self.to_derived() } else { Self::Derived }
    }
}

/// A function and the cells of its captured variables.
#[derive(Debug)]
pub(super) struct Closure {
    pub(super) function: Arc<Function>,
    pub(super) captured_cells: Vec<usize>,
}

impl Value {
    /// Creates a string with `StringOrigin::Client`.
    pub(super) fn client_string(bytes: impl Into<Bytes>) -> Self {
        Self::String(LuaString { bytes: bytes.into(), origin: StringOrigin::Client })
    }

    pub(super) fn is_truthy(&self) -> bool {
        !matches!(self, Self::Nil | Self::Boolean(false))
    }

    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Boolean(_) => "boolean",
            Self::Number(_) | Self::Token(_) => "number",
            Self::String(_) => "string",
            Self::Table(_) => "table",
            Self::Function(_) | Self::Builtin(_) => "function",
        }
    }

    /// Converts the value to a string, formatting it if it is a number.
    pub(super) fn to_lua_string(&self) -> Option<LuaString> {
        match self {
            Self::String(text) => Some(text.clone()),
            Self::Number(number) => Some(LuaString::from_number(*number)),
            _ => None,
        }
    }

    /// Converts the value to a number, parsing it if it is a string.
    pub(super) fn to_number(&self) -> Option<f64> {
        match self {
            Self::Number(number) => Some(*number),
            Self::String(text) => number::parse(&text.bytes),
            _ => None,
        }
    }
}

/// A Lua table, with an array part and a hash part.
#[derive(Debug, Default)]
pub(super) struct Table {
    /// The values at indices 1 and up. The last one is never nil.
    array: Vec<Value>,
    hash: BTreeMap<TableKey, Value>,
}

/// A key in the hash part.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum TableKey {
    Boolean(bool),
    /// The bits of an `f64`, with negative zero normalized to zero.
    Number(u64),
    String(Bytes),
}

impl TableKey {
    fn from_value(value: &Value) -> Option<Self> {
        match value {
            Value::Boolean(boolean) => Some(Self::Boolean(*boolean)),
            Value::Number(number) if number.is_nan() => None,
            Value::Number(number) => Some(Self::Number((number + 0.0).to_bits())),
            Value::String(text) => Some(Self::String(text.bytes.clone())),
            _ => None,
        }
    }

    fn to_value(&self) -> Value {
        match self {
            Self::Boolean(boolean) => Value::Boolean(*boolean),
            Self::Number(bits) => Value::Number(f64::from_bits(*bits)),
            Self::String(text) => Value::String(LuaString { bytes: text.clone(), origin: StringOrigin::Derived }),
        }
    }
}

impl Table {
    pub(super) fn new(array: Vec<Value>) -> Self {
        let mut table = Self { array, hash: BTreeMap::new() };
        table.trim_trailing_nils();
        table
    }

    fn trim_trailing_nils(&mut self) {
        while matches!(self.array.last(), Some(Value::Nil)) {
            self.array.pop();
        }
    }

    /// Returns the result of Lua's `#` operator.
    pub(super) fn len(&self) -> usize {
        self.array.len()
    }

    /// Returns the element of the array part at the 1-based `index`, or nil.
    pub(super) fn get_index(&self, index: usize) -> Value {
        index.checked_sub(1).and_then(|index| self.array.get(index)).cloned().unwrap_or(Value::Nil)
    }

    pub(super) fn get(&self, key: &Value) -> Value {
        match array_index(key) {
            Some(index) if index <= self.array.len() => self.get_index(index),
            _ => TableKey::from_value(key).and_then(|key| self.hash.get(&key)).cloned().unwrap_or(Value::Nil),
        }
    }

    pub(super) fn get_field(&self, name: &'static str) -> Value {
        self.hash.get(&TableKey::String(Bytes::from_static(name.as_bytes()))).cloned().unwrap_or(Value::Nil)
    }

    /// Sets a field. Returns false if `key` is not a valid table key.
    #[must_use]
    pub(super) fn set(&mut self, key: &Value, value: Value) -> bool {
        if let Some(index) = array_index(key)
            && index <= self.array.len() + 1
        {
            if index <= self.array.len() {
                self.array[index - 1] = value;
                self.trim_trailing_nils();
            } else {
                self.hash.remove(&TableKey::Number((index as f64).to_bits()));
                if !matches!(value, Value::Nil) {
                    self.array.push(value);
                    self.migrate_hash_to_array();
                }
            }
            return true;
        }
        let Some(key) = TableKey::from_value(key) else { return false };
        match value {
            Value::Nil => self.hash.remove(&key),
            value => self.hash.insert(key, value),
        };
        true
    }

    /// Moves entries whose indices directly follow the array part from the hash part into it.
    fn migrate_hash_to_array(&mut self) {
        while !self.hash.is_empty()
            && let Some(next) = self.hash.remove(&TableKey::Number(((self.array.len() + 1) as f64).to_bits()))
        {
            self.array.push(next);
        }
    }

    /// Inserts a value at the 1-based `index`, shifting later elements. Returns false if `index` is out of bounds.
    #[must_use]
    pub(super) fn insert(&mut self, index: usize, value: Value) -> bool {
        if index == 0 || index > self.array.len() + 1 {
            return false;
        }
        self.array.insert(index - 1, value);
        self.trim_trailing_nils();
        self.migrate_hash_to_array();
        true
    }

    /// Returns all key-value pairs, starting with the array part.
    pub(super) fn pairs(&self) -> Vec<(Value, Value)> {
        let list =
            self.array.iter().enumerate().map(|(index, value)| (Value::Number((index + 1) as f64), value.clone()));
        let list = list.filter(|(_, value)| !matches!(value, Value::Nil));
        list.chain(self.hash.iter().map(|(key, value)| (key.to_value(), value.clone()))).collect()
    }

    pub(super) fn entry_count(&self) -> usize {
        self.array.len() + self.hash.len()
    }
}

/// Returns `key` as a 1-based array index, if it is one.
fn array_index(key: &Value) -> Option<usize> {
    match key {
        Value::Number(number) if *number >= 1.0 && *number <= 1e9 && number.fract() == 0.0 => Some(*number as usize),
        _ => None,
    }
}
