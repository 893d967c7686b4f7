//! The values of a running script.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use bytes::Bytes;

use super::{
    ast::{Builtin, Function},
    number,
};

/// A value. Tables and functions are shared, and a value only refers to them.
#[derive(Debug, Clone)]
pub(super) enum Value {
    Nil,
    Boolean(bool),
    Number(f64),
    String(LuaString),
    /// The index of the table in the run.
    Table(usize),
    Function(Rc<Closure>),
    Builtin(Builtin),
}

/// A string, and where it comes from.
#[derive(Debug, Clone)]
pub(super) struct LuaString {
    pub(super) bytes: Bytes,
    pub(super) origin: Origin,
}

/// Where a string comes from. An owner counts as compared only with a string that was not itself read from a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The script, or its arguments.
    Client,
    /// The value of a key, or a part of it.
    Key(usize),
    /// Made from something that was read from keys.
    Derived,
}

impl Origin {
    /// The origin of a string that is made from one of this origin.
    pub(super) fn derived(self) -> Self {
        if self == Self::Client { Self::Client } else { Self::Derived }
    }

    /// The origin of a string that is made from strings of both origins.
    pub(super) fn combine(self, other: Self) -> Self {
        if other == Self::Client { self.derived() } else { Self::Derived }
    }
}

/// A function, and the cells of the variables that it captured.
#[derive(Debug)]
pub(super) struct Closure {
    pub(super) function: Arc<Function>,
    pub(super) captured: Vec<usize>,
}

impl Value {
    /// A string that the client sent.
    pub(super) fn client_string(bytes: impl Into<Bytes>) -> Self {
        Self::String(LuaString { bytes: bytes.into(), origin: Origin::Client })
    }

    pub(super) fn is_truthy(&self) -> bool {
        !matches!(self, Self::Nil | Self::Boolean(false))
    }

    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Boolean(_) => "boolean",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Table(_) => "table",
            Self::Function(_) | Self::Builtin(_) => "function",
        }
    }

    /// The number that a value is, or that its text stands for.
    pub(super) fn to_number(&self) -> Option<f64> {
        match self {
            Self::Number(number) => Some(*number),
            Self::String(text) => number::parse(&text.bytes),
            _ => None,
        }
    }
}

/// A table: its list, and its other fields.
#[derive(Debug, Default)]
pub(super) struct Table {
    /// The fields from 1 on. The last one is never nil.
    array: Vec<Value>,
    hash: BTreeMap<TableKey, Value>,
}

/// The key of a field that is not in the list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum TableKey {
    Boolean(bool),
    /// The bits of a number. Negative zero counts as zero.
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
            Self::String(text) => Value::String(LuaString { bytes: text.clone(), origin: Origin::Derived }),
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

    /// The length, as `#` tells it.
    pub(super) fn len(&self) -> usize {
        self.array.len()
    }

    /// A value of the list. The first has the index 1.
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

    /// Sets a field. False: a table cannot have this key.
    #[must_use]
    pub(super) fn set(&mut self, key: &Value, value: Value) -> bool {
        if let Some(index) = array_index(key)
            && index <= self.array.len() + 1
        {
            if index <= self.array.len() {
                self.array[index - 1] = value;
                self.trim_trailing_nils();
            } else if !matches!(value, Value::Nil) {
                self.hash.remove(&TableKey::Number((index as f64).to_bits()));
                self.array.push(value);
                self.migrate_hash_to_array();
            } else {
                self.hash.remove(&TableKey::Number((index as f64).to_bits()));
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

    /// Moves the fields that follow the list without a gap into it.
    fn migrate_hash_to_array(&mut self) {
        while !self.hash.is_empty()
            && let Some(next) = self.hash.remove(&TableKey::Number(((self.array.len() + 1) as f64).to_bits()))
        {
            self.array.push(next);
        }
    }

    /// Inserts a value before the one with this index. False: the list is shorter.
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

    /// All keys and values, those of the list first.
    pub(super) fn pairs(&self) -> Vec<(Value, Value)> {
        let list =
            self.array.iter().enumerate().map(|(index, value)| (Value::Number((index + 1) as f64), value.clone()));
        let list = list.filter(|(_, value)| !matches!(value, Value::Nil));
        list.chain(self.hash.iter().map(|(key, value)| (key.to_value(), value.clone()))).collect()
    }

    /// The number of fields.
    pub(super) fn entry_count(&self) -> usize {
        self.array.len() + self.hash.len()
    }
}

/// The index in a list, from 1 on, if the key is one.
fn array_index(key: &Value) -> Option<usize> {
    match key {
        Value::Number(number) if *number >= 1.0 && *number <= 1e9 && number.fract() == 0.0 => Some(*number as usize),
        _ => None,
    }
}
