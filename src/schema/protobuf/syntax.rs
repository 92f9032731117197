//! The definitions of one file, before the names of types are resolved.

#[derive(Default)]
pub struct File {
    /// The top-level definitions, under the name of the package.
    pub package: Message,
    /// Whether a field that is missing has its default value, as in proto3.
    pub has_implicit_presence: bool,
}

#[derive(Default)]
pub struct Message {
    pub name: String,
    pub fields: Vec<Field>,
    /// In the order that message indexes count.
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
    pub is_map_entry: bool,
}

#[derive(Default)]
pub struct Field {
    pub name: String,
    pub number: u32,
    /// The name of a scalar type, a message or an enum.
    pub type_name: String,
    pub is_repeated: bool,
    /// Overrides the setting of the file.
    pub has_implicit_presence: Option<bool>,
    /// The same for the members of a `oneof`, and unique within the message.
    pub oneof: Option<usize>,
}

pub struct Enum {
    pub name: String,
    pub values: Vec<(i32, String)>,
}
