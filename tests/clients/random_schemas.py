"""Seeded random Avro and Protobuf schemas and values, and the JSON that they must decode to."""

import base64
import math
from decimal import Decimal

from google.protobuf import (
    descriptor_pool,
    duration_pb2,
    json_format,
    message_factory,
    struct_pb2,
    timestamp_pb2,
    wrappers_pb2,
)
from google.protobuf.descriptor import FieldDescriptor as Field
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto

PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "string", "bytes"]
SCALARS = [kind for kind in range(1, 19)
           if kind not in (Field.TYPE_GROUP, Field.TYPE_MESSAGE, Field.TYPE_ENUM)]
MAP_KEYS = [kind for kind in SCALARS
            if kind not in (Field.TYPE_DOUBLE, Field.TYPE_FLOAT, Field.TYPE_BYTES)]
WELL_KNOWN = [timestamp_pb2.Timestamp, duration_pb2.Duration, struct_pb2.Struct,
              wrappers_pb2.Int32Value]


def primitive(random, kind):
    def integer(bits):
        return random.choice([0, -2**bits, 2**bits - 1, random.randrange(-2**bits, 2**bits)])

    return {
        "null": None,
        "boolean": random.random() < 0.5,
        "int": integer(31),
        "long": integer(63),
        "float": random.choice([math.inf, random.randrange(-9999, 9999) / 8]),
        "double": random.choice([math.nan, -math.inf, 1e300, random.uniform(-1e9, 1e9)]),
        "string": "".join(random.choices('ab {["\\\n\0ü€𝕏', k=random.randrange(9))),
        "bytes": random.randbytes(random.randrange(9)),
    }[kind]


def avro_type(random, kind, named, depth=0):
    """Returns a schema and a function that makes its values. `named` has those defined so far."""
    kinds = PRIMITIVES + ["enum", "fixed"] + ["array", "map", "record"] * (depth < 4)
    name = f"space{random.randrange(2)}.T{random.getrandbits(40)}"

    def inner():
        more = ["union", "decimal"] + ["named"] * bool(named)
        return avro_type(random, random.choice(kinds + more), named, depth + 1)

    def define(make, **attributes):
        named.append((name, make))
        return {"type": kind, "name": name, **attributes}, make

    match kind:
        case "named":
            return random.choice(named)
        case "enum":
            return define(lambda: random.choice("ABC"), symbols=list("ABC"))
        case "fixed":
            return define(lambda: random.randbytes(16), size=16)
        case "record":
            fields = {f"f{number}": inner() for number in range(random.randint(1, 8))}
            return define(lambda: {key: make() for key, (_, make) in fields.items()},
                          fields=[{"name": key, "type": it} for key, (it, _) in fields.items()])
        case "decimal":
            scale = random.randrange(20)
            return ({"type": "bytes", "logicalType": kind, "precision": 38, "scale": scale},
                    lambda: Decimal(f"{random.randrange(-10**37, 10**37)}e-{scale}"))
        case "array":
            items, make = inner()
            return ({"type": kind, "items": items},
                    lambda: [make() for _ in range(random.randrange(4))])
        case "map":
            values, make = inner()
            return ({"type": kind, "values": values},
                    lambda: {primitive(random, "string"): make() for _ in range(2)})
        case "union":
            # fastavro would write an integer to a branch `float`, and round it.
            chosen = random.sample([it for it in kinds if it != "float"], 3)
            branches = [avro_type(random, it, named, depth + 1) for it in chosen]
            return [it for it, _ in branches], lambda: random.choice(branches)[1]()
    return kind, lambda: primitive(random, kind)


def protobuf_class(random, package):
    """Returns a message class from a new file, which imports another new one."""
    syntax = random.choice(["proto2", "proto3"])
    imports = [it.DESCRIPTOR.file.name for it in WELL_KNOWN]
    types = [{"type": kind} for kind in SCALARS]
    types += [message_type(it.DESCRIPTOR.full_name) for it in WELL_KNOWN]
    for scope in (f"{package}.shared", package):
        file = FileDescriptorProto(name=scope.replace(".", "/") + ".proto", package=scope,
                                   syntax=syntax, dependency=imports)
        file.enum_type.add(name="E", value=[{"name": f"V{it}", "number": it} for it in (0, 1, 7)])
        messages = {f"{scope}.{name}": file.message_type.add(name=name) for name in "AB"}
        messages[f"{scope}.B.C"] = file.message_type[1].nested_type.add(name="C")
        types += [{"type": Field.TYPE_ENUM, "type_name": f".{scope}.E"}]
        types += map(message_type, messages)
        for name, message in messages.items():
            add_fields(random, message, name, types)
        descriptor_pool.Default().AddSerializedFile(file.SerializeToString())
        imports.append(file.name)
    chosen = descriptor_pool.Default().FindMessageTypeByName(random.choice(list(messages)))
    return message_factory.GetMessageClass(chosen)


def message_type(name):
    return {"type": Field.TYPE_MESSAGE, "type_name": f".{name}"}


def add_fields(random, message, full_name, types):
    message.oneof_decl.add(name="choice")
    for index, number in enumerate(random.sample(range(1, 3000), 9)):
        kind, label = random.choice(types), Field.LABEL_OPTIONAL
        if index < 2:
            kind = kind | {"oneof_index": 0}
        elif random.random() < 0.2:
            entry = message.nested_type.add(name=f"F{index}Entry", options={"map_entry": True})
            entry.field.add(name="key", number=1, label=label, type=random.choice(MAP_KEYS))
            entry.field.add(name="value", number=2, label=label, **kind)
            kind, label = message_type(f"{full_name}.{entry.name}"), Field.LABEL_REPEATED
        elif random.random() < 0.3:
            label = Field.LABEL_REPEATED
        message.field.add(name=f"f{index}", number=number, label=label, **kind)


def is_map(field):
    return field.message_type and field.message_type.GetOptions().map_entry


def protobuf_text(file):
    """Returns a file as Java's serializer registers it: as text, here with relative names."""
    syntax = FileDescriptorProto.FromString(file.serialized_pb).syntax or "proto2"

    def type_of(field):
        if is_map(field):
            return f"map<{', '.join(map(type_of, field.message_type.fields))}>"
        if named := field.message_type or field.enum_type:
            return named.full_name.removeprefix(f"{file.package}.")
        return FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()

    def declaration(field):
        label = "repeated" if field.is_repeated else "optional" if syntax == "proto2" else ""
        label = "" if is_map(field) or field.containing_oneof else label
        return f"{label} {type_of(field)} {field.name} = {field.number};"

    def lines(message):
        yield f"message {message.name} {{"
        yield from ["oneof choice {", *map(declaration, message.oneofs[0].fields), "}"]
        yield from (declaration(it) for it in message.fields if not it.containing_oneof)
        for nested in message.nested_types:
            yield from () if nested.GetOptions().map_entry else lines(nested)
        yield "}"

    values = (f"{it.name} = {it.number};" for it in file.enum_types_by_name["E"].values)
    return "\n".join([
        f'syntax = "{syntax}"; package {file.package};',
        *(f'import "{it.name}";' for it in file.dependencies), "enum E {", *values, "}",
        *(line for it in file.message_types_by_name.values() for line in lines(it))])


def protobuf_message(random, descriptor, depth=0):
    """Returns a message in which some fields are set."""
    def value(field):
        if field.message_type:
            return protobuf_message(random, field.message_type, depth + 1)
        return {
            Field.CPPTYPE_INT32: lambda: primitive(random, "int"),
            Field.CPPTYPE_INT64: lambda: primitive(random, "long"),
            Field.CPPTYPE_UINT32: lambda: primitive(random, "int") + 2**31,
            Field.CPPTYPE_UINT64: lambda: primitive(random, "long") + 2**63,
            Field.CPPTYPE_FLOAT: lambda: primitive(random, "float"),
            Field.CPPTYPE_DOUBLE: lambda: primitive(random, "double"),
            Field.CPPTYPE_BOOL: lambda: primitive(random, "boolean"),
            Field.CPPTYPE_ENUM: lambda: random.choice(field.enum_type.values).number,
            Field.CPPTYPE_STRING: lambda: primitive(
                random, "bytes" if field.type == Field.TYPE_BYTES else "string"),
        }[field.cpp_type]()

    make, fields = message_factory.GetMessageClass(descriptor), {}
    if descriptor.name in ("Timestamp", "Duration"):
        return make(seconds=random.getrandbits(32), nanos=random.choice([0, 125_000_000, 7]))
    if descriptor.name == "Struct":
        return json_format.ParseDict({"a": [None, random.random(), {}], "b": "c"}, make())
    for field in descriptor.fields:
        if random.random() < 0.2 + depth / 4:
            continue
        if is_map(field):
            key, item = field.message_type.fields
            fields[field.name] = {value(key): value(item) for _ in range(2)}
        else:
            fields[field.name] = [value(field), value(field)] if field.is_repeated else value(field)
    return make(**fields)


def protobuf_json(message):
    """Google's JSON of a message, but with 64-bit integers as numbers."""
    def with_numbers(value):
        if isinstance(value, dict):
            return {key: with_numbers(item) for key, item in value.items()}
        if isinstance(value, list):
            return [with_numbers(item) for item in value]
        return int(value) if isinstance(value, str) and value.lstrip("-").isdigit() else value

    return with_numbers(json_format.MessageToDict(
        message, always_print_fields_with_no_presence=True, preserving_proto_field_name=True))


def comparable(value):
    """Converts a value to what `json.loads` with `parse_float=Decimal` gives for its JSON."""
    match value:
        case dict():
            return {key: comparable(item) for key, item in value.items()}
        case list():
            return [comparable(item) for item in value]
        case bytes():
            return base64.b64encode(value).decode()
        case float():
            return Decimal(repr(value)) if math.isfinite(value) else str(Decimal(value))
    return value
