//! Resolves the names of types across the files of a schema.

use std::collections::HashMap;

use thalweg_base::Quoted;

use super::types::{Field, Form, Kind, Message, SCALARS, Types};
use super::{built_in, syntax};
use crate::limits::Budget;

struct Linker<'a> {
    types: Types,
    /// A later definition replaces an earlier one, such as a built-in type.
    by_full_name: HashMap<String, Kind>,
    /// The full name and the fields of each of `types.messages`.
    unresolved: Vec<(String, Vec<syntax::Field>)>,
    budget: &'a mut Budget,
}

/// Links `files`, the last of which is the schema's own.
pub fn link(files: Vec<syntax::File>, budget: &mut Budget) -> Result<Types, String> {
    let mut linker = Linker {
        types: Types::default(),
        by_full_name: HashMap::new(),
        unresolved: Vec::new(),
        budget,
    };
    for mut file in files {
        linker.types.roots = linker.declare(&mut file.package, file.has_implicit_presence)?;
        linker.types.top_level.push(linker.types.roots.clone());
    }
    linker
        .by_full_name
        .insert(built_in::NULL_VALUE.to_owned(), Kind::Null);
    for (index, (scope, fields)) in std::mem::take(&mut linker.unresolved)
        .into_iter()
        .enumerate()
    {
        linker.add_fields(index, &scope, fields)?;
    }
    Ok(linker.types)
}

impl Linker<'_> {
    /// Declares the types within `parent`, whose name is a full name, and returns the indexes of
    /// its messages. The parsers have bounded the depth.
    fn declare(
        &mut self,
        parent: &mut syntax::Message,
        has_implicit_presence: bool,
    ) -> Result<Vec<usize>, String> {
        for syntax::Enum { name, mut values } in parent.enums.drain(..) {
            values.sort_by_key(|(number, _)| *number);
            values.dedup_by_key(|(number, _)| *number);
            let (name, index) = (
                self.budget.qualify(&parent.name, &name)?,
                self.types.enums.len(),
            );
            self.by_full_name.insert(name, Kind::Enum(index));
            self.types.enums.push(values);
        }
        let mut indexes = Vec::new();
        for mut message in parent.messages.drain(..) {
            message.name = self.budget.qualify(&parent.name, &message.name)?;
            let nested = self.declare(&mut message, has_implicit_presence)?;
            for field in &mut message.fields {
                field
                    .has_implicit_presence
                    .get_or_insert(has_implicit_presence);
            }
            let form = match message.is_map_entry {
                true => Form::MapEntry,
                false => built_in::form_of(&message.name),
            };
            let (name, index) = (self.budget.define(&message.name)?, self.unresolved.len());
            self.budget.charge(2 * name.len())?;
            self.types.by_full_name.insert(name.clone(), index);
            self.types.messages.push(Message {
                full_name: name.clone(),
                fields: Vec::new(),
                implicit: Vec::new(),
                nested,
                form,
            });
            self.by_full_name.insert(name, Kind::Message(index));
            self.unresolved.push((message.name, message.fields));
            indexes.push(index);
        }
        Ok(indexes)
    }

    fn add_fields(
        &mut self,
        index: usize,
        scope: &str,
        mut fields: Vec<syntax::Field>,
    ) -> Result<(), String> {
        fields.sort_unstable_by_key(|it| it.number);
        for field in fields {
            let (number, kind) = (field.number, self.resolve(&field.type_name, scope)?);
            let message = &mut self.types.messages[index];
            if message.fields.last().is_some_and(|it| it.number == number) {
                return Err(format!("{} has field {number} twice", Quoted(scope)));
            }
            let has_presence = field.has_implicit_presence != Some(true)
                || field.oneof.is_some()
                || matches!(kind, Kind::Message(_) | Kind::Unknown);
            if field.is_repeated || !has_presence {
                message.implicit.push(number);
            }
            message.fields.push(Field {
                name: field.name,
                number,
                kind,
                is_repeated: field.is_repeated,
                oneof: field.oneof,
            });
        }
        Ok(())
    }

    /// Looks for a name from the innermost scope outwards. A leading dot marks a full name.
    fn resolve(&mut self, name: &str, scope: &str) -> Result<Kind, String> {
        if let Some((.., kind)) = SCALARS.iter().find(|it| it.1 == name) {
            return Ok(*kind);
        }
        let (name, mut scope) = name.strip_prefix('.').map_or((name, scope), |it| (it, ""));
        loop {
            if let Some(kind) = self.by_full_name.get(&self.budget.qualify(scope, name)?) {
                return Ok(*kind);
            }
            if scope.is_empty() {
                break;
            }
            scope = scope.rsplit_once('.').map_or("", |(outer, _)| outer);
        }
        match built_in::PACKAGES.iter().any(|it| name.starts_with(it)) {
            true => Ok(Kind::Unknown),
            false => Err(format!("the type {} is not defined", Quoted(name))),
        }
    }
}
