//! The building blocks of request layouts.

/// One struct of a message: its fields in order, its known tagged fields by tag.
pub(super) struct Shape {
    pub fields: &'static [Field],
    /// The field at index n is the one with tag n.
    pub tags: &'static [Field],
    /// An upper limit on the decoded struct's inline size, excluding heap data.
    memory: usize,
}

pub(super) struct Field {
    pub kind: Kind,
    pub nullable: bool,
    since: i16,
    until: i16,
}

pub(super) enum Kind {
    /// A number, a boolean or a UUID, of this many bytes.
    Fixed(u8),
    Text,
    /// Byte strings and record sets.
    Bytes,
    List(Element),
    /// A nested struct. If nullable, it is preceded by a byte: 1 if present, -1 if null.
    Struct(&'static Shape),
}

pub(super) enum Element {
    Fixed(u8),
    Text,
    Struct(&'static Shape),
}

/// The decoded size of a string or byte string, which is a reference-counted slice of the frame.
const SLICE_BYTES: usize = size_of::<bytes::Bytes>();
/// The inline size of a `Vec`, and of the map of unknown tagged fields in every struct.
const POINTERS_BYTES: usize = 24;
const _: () = assert!(size_of::<Vec<u8>>() == POINTERS_BYTES);
const _: () = assert!(size_of::<std::collections::BTreeMap<i32, u8>>() == POINTERS_BYTES);

pub(super) const fn shape(fields: &'static [Field]) -> Shape {
    tagged(fields, &[])
}

pub(super) const fn tagged(fields: &'static [Field], tags: &'static [Field]) -> Shape {
    let inline = fields_memory(fields).saturating_add(fields_memory(tags));
    Shape {
        fields,
        tags,
        memory: POINTERS_BYTES.saturating_add(inline),
    }
}

const fn fields_memory(mut fields: &[Field]) -> usize {
    let mut sum = 0usize;
    while let [field, rest @ ..] = fields {
        sum = sum.saturating_add(match &field.kind {
            // Allow for padding.
            Kind::Fixed(size) => {
                if *size > 8 {
                    *size as usize
                } else {
                    8
                }
            }
            Kind::Text | Kind::Bytes => SLICE_BYTES,
            Kind::List(_) => POINTERS_BYTES,
            Kind::Struct(shape) => shape.memory,
        });
        fields = rest;
    }
    sum
}

const fn field(kind: Kind) -> Field {
    Field {
        kind,
        nullable: false,
        since: 0,
        until: i16::MAX,
    }
}

pub(super) const I8: Field = field(Kind::Fixed(1));
pub(super) const BOOL: Field = field(Kind::Fixed(1));
pub(super) const I16: Field = field(Kind::Fixed(2));
pub(super) const I32: Field = field(Kind::Fixed(4));
pub(super) const I64: Field = field(Kind::Fixed(8));
pub(super) const UUID: Field = field(Kind::Fixed(16));
pub(super) const TEXT: Field = field(Kind::Text);
pub(super) const BYTES: Field = field(Kind::Bytes);
pub(super) const LIST_I32: Field = field(Kind::List(Element::Fixed(4)));
pub(super) const LIST_I16: Field = field(Kind::List(Element::Fixed(2)));
pub(super) const LIST_I8: Field = field(Kind::List(Element::Fixed(1)));
pub(super) const LIST_I64: Field = field(Kind::List(Element::Fixed(8)));
pub(super) const LIST_TEXT: Field = field(Kind::List(Element::Text));

pub(super) const fn list(shape: &'static Shape) -> Field {
    field(Kind::List(Element::Struct(shape)))
}

pub(super) const fn inner(shape: &'static Shape) -> Field {
    field(Kind::Struct(shape))
}

impl Field {
    pub(super) const fn since(mut self, version: i16) -> Field {
        self.since = version;
        self
    }

    /// Sets the last version that has this field.
    pub(super) const fn until(mut self, version: i16) -> Field {
        self.until = version;
        self
    }

    pub(super) const fn or_null(mut self) -> Field {
        self.nullable = true;
        self
    }

    pub(super) const fn exists_in(&self, version: i16) -> bool {
        self.since <= version && version <= self.until
    }
}

impl Element {
    /// Returns the element's minimum encoded size, which is never zero.
    pub(super) fn wire_min(&self, flexible: bool) -> usize {
        match self {
            Element::Fixed(size) => usize::from(*size),
            Element::Text if flexible => 1,
            Element::Text => 2,
            Element::Struct(_) => 1,
        }
    }

    pub(super) fn memory(&self) -> usize {
        match self {
            Element::Fixed(size) => usize::from(*size),
            Element::Text => SLICE_BYTES,
            Element::Struct(shape) => shape.memory,
        }
    }
}
