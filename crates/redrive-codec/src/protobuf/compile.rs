//! Compiles the `.proto` texts or descriptors of a registry, and accepts what Confluent's more lenient parser accepts.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    UninterpretedOption,
};
use prost_reflect::{FileDescriptor, Kind, MessageDescriptor};
use protox::file::{File, FileResolver};

use super::{ProtobufSchema, known};
use crate::schema::ReferencedSchema;

/// The name of the schema's own file.
const OWN: &str = "schema-of-the-record.proto";
/// The nesting limit. The parser recurses for every bracket; `protoc` allows 32 nested messages.
const MAX_DEPTH: i32 = 100;

/// The registered files by their names. One that cannot be parsed matters only if it is imported.
struct Files(BTreeMap<String, Result<FileDescriptorProto, String>>);

impl ProtobufSchema {
    pub(crate) fn parse(text: &str, referred: &[ReferencedSchema]) -> Result<Self, String> {
        let mut files = BTreeMap::new();
        let mut generated_entries = BTreeSet::new();
        let texts = referred
            .iter()
            .map(|file| (file.name.as_str(), file.text.as_str()));
        for (name, text) in texts.chain([(OWN, text)]) {
            let file = match from_base64(name, text) {
                Some(file) => Ok(file),
                None => from_text(name, text).inspect(|file| {
                    find_generated_entries(
                        file.package(),
                        &file.message_type,
                        &mut generated_entries,
                    );
                }),
            };
            files.insert(name.to_owned(), file);
        }
        let mut compiler = protox::Compiler::with_file_resolver(Files(files));
        compiler.open_file(OWN).map_err(|error| error.to_string())?;
        let pool = compiler.descriptor_pool();
        if let Some(entry) = pool.all_messages().find(is_malformed_map_entry) {
            return Err(format!(
                "the map entry `{}` has no valid key and value",
                entry.full_name()
            ));
        }
        let own = pool
            .get_file_by_name(OWN)
            .ok_or("the schema is not a Protobuf file")?;
        Ok(Self {
            file: indexed_file(own),
            generated_entries,
        })
    }
}

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let mut file = match self.0.get(name) {
            Some(file) => file.clone().map_err(protox::Error::new)?,
            None => known::file(name)?.into(),
        };
        relax_file(&mut file);
        Ok(file.into())
    }
}

/// Some clients register descriptors, and some registries return them unchanged.
fn from_base64(name: &str, text: &str) -> Option<FileDescriptorProto> {
    let file = File::decode_file_descriptor_proto(&*STANDARD.decode(text).ok()?).ok()?;
    Some(FileDescriptorProto {
        name: Some(name.to_owned()),
        ..file.into()
    })
}

fn from_text(name: &str, text: &str) -> Result<FileDescriptorProto, String> {
    if is_too_deep(text) {
        return Err(format!(
            "it exceeds the nesting limit of {MAX_DEPTH} levels"
        ));
    }
    File::from_source(name, text)
        .map(Into::into)
        .map_err(|error| error.to_string())
}

/// The parser sets `map_entry` only on entries that it generates. A written `option map_entry` is still uninterpreted here.
fn find_generated_entries(scope: &str, messages: &[DescriptorProto], found: &mut BTreeSet<String>) {
    for message in messages {
        let name = if scope.is_empty() {
            message.name().to_owned()
        } else {
            format!("{scope}.{}", message.name())
        };
        find_generated_entries(&name, &message.nested_type, found);
        if message
            .options
            .as_ref()
            .is_some_and(|options| options.map_entry())
        {
            found.insert(name);
        }
    }
}

/// The decoder panics on such an entry.
fn is_malformed_map_entry(message: &MessageDescriptor) -> bool {
    let is_key = |kind| {
        !matches!(
            kind,
            Kind::Message(_) | Kind::Enum(_) | Kind::Float | Kind::Double | Kind::Bytes
        )
    };
    let has_key = || {
        message
            .get_field(1)
            .is_some_and(|key| !key.is_list() && is_key(key.kind()))
    };
    message.is_map_entry() && !(has_key() && message.get_field(2).is_some())
}

/// For a schema that is only one `import public`, Confluent's message indexes refer to the imported file.
fn indexed_file(own: FileDescriptor) -> FileDescriptor {
    let is_wrapper = own.messages().len() == 0 && own.dependencies().len() == 1;
    if is_wrapper && let Some(imported) = own.public_dependencies().next() {
        return imported;
    }
    own
}

/// Removes services and custom options. They do not affect the encoding, and Confluent accepts options that no import defines.
fn relax_file(file: &mut FileDescriptorProto) {
    file.options = None;
    file.source_code_info = None;
    file.service.clear();
    file.message_type.iter_mut().for_each(relax_message);
    file.enum_type.iter_mut().for_each(relax_enum);
    file.extension.iter_mut().for_each(relax_field);
}

fn relax_message(message: &mut DescriptorProto) {
    message
        .options
        .iter_mut()
        .for_each(|options| options.uninterpreted_option.retain(is_standard));
    message
        .oneof_decl
        .iter_mut()
        .for_each(|oneof| oneof.options = None);
    message
        .extension_range
        .iter_mut()
        .for_each(|range| range.options = None);
    message
        .field
        .iter_mut()
        .chain(&mut message.extension)
        .for_each(relax_field);
    message.nested_type.iter_mut().for_each(relax_message);
    message.enum_type.iter_mut().for_each(relax_enum);
    // The compiler refuses names that differ only in case or underscores, such as a column `op` beside Debezium's `__op`.
    let mut taken = BTreeSet::new();
    for field in &mut message.field {
        field.json_name.clone_from(&field.name);
        if !taken.insert(field.name().replace('_', "").to_lowercase()) {
            field.name = Some(format!("{}_field_{}", field.name(), field.number()));
        }
    }
}

fn relax_field(field: &mut FieldDescriptorProto) {
    field
        .options
        .iter_mut()
        .for_each(|options| options.uninterpreted_option.retain(is_standard));
}

fn relax_enum(values: &mut EnumDescriptorProto) {
    values
        .options
        .iter_mut()
        .for_each(|options| options.uninterpreted_option.retain(is_standard));
    values
        .value
        .iter_mut()
        .for_each(|value| value.options = None);
}

fn is_standard(option: &UninterpretedOption) -> bool {
    !option.name.iter().any(|part| part.is_extension)
}

fn is_too_deep(text: &str) -> bool {
    let mut depth = 0;
    let mut rest = text.as_bytes();
    while let Some(byte) = rest.split_off_first() {
        // The terminator of the comment or string that starts here.
        let end: &[u8] = match (byte, rest.first()) {
            (b'/', Some(b'/')) => b"\n",
            (b'/', Some(b'*')) => b"*/",
            (b'"' | b'\'', _) => std::slice::from_ref(byte),
            _ => b"",
        };
        while !rest.is_empty() && !rest.starts_with(end) {
            let is_escape = matches!(end, b"\"" | b"'") && rest.starts_with(b"\\");
            rest = rest.get(1 + usize::from(is_escape)..).unwrap_or_default();
        }
        rest = rest.get(end.len()..).unwrap_or_default();
        depth = (depth + i32::from(b"{<".contains(byte)) - i32::from(b"}>".contains(byte))).max(0);
        if depth > MAX_DEPTH {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_count_wherever_the_parser_sees_them() {
        for (text, is) in [
            ("{", true),
            ("a<", true),
            ("{ /* } */ '}' \"\\\"}\" // }\n", true),
            ("// a < b {\n", false),
            ("{map<a,b>}", false),
        ] {
            assert_eq!(is_too_deep(&text.repeat(200)), is, "{text}");
        }
    }
}
