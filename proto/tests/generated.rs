//! Generates the code for `proto/*.proto`, and checks that the one in the repository is current. It is committed, because its
//! generator would take longer to compile than this whole crate.

use flotilla_proto::metadata::secret::SECRETS;
use protox::{
    Compiler,
    prost_reflect::{FieldDescriptor, Kind, MessageDescriptor},
};
use std::{error::Error, fs, path::Path};

fn compile() -> Result<Compiler, Box<dyn Error>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("proto");
    let files = ["metadata.proto", "cluster.proto", "site.proto"].map(|file| root.join(file));
    let mut compiler = Compiler::new([root])?;
    compiler.include_source_info(true).include_imports(true).open_files(files)?;
    Ok(compiler)
}

#[test]
fn the_generated_code_is_fresh() -> Result<(), Box<dyn Error>> {
    let (root, compiler) = (Path::new(env!("CARGO_MANIFEST_DIR")), compile()?);
    let messages: Vec<MessageDescriptor> = compiler.descriptor_pool().all_messages().collect();
    // `metadata::secret` implements `Debug` for these messages.
    let secret = messages.iter().filter(|message| message.fields().any(|field| is_secret(&field)));
    let secret = secret.map(|message| format!(".{}", message.full_name()));
    let fresh = tempfile::tempdir()?;
    let generator = tonic_prost_build::configure().out_dir(fresh.path()).bytes(".flotilla").skip_debug(secret);
    let generator = generator.boxed(".flotilla.metadata.v1.AdoptItem.change.manifest");
    generator.compile_fds(compiler.file_descriptor_set())?;
    for name in ["flotilla.metadata.v1.rs", "flotilla.cluster.v1.rs", "flotilla.site.v1.rs"] {
        let (code, stored) = (fs::read_to_string(fresh.path().join(name))?, root.join("generated").join(name));
        // The modules in `wire` have no version.
        let code = code.replace("super::metadata::v1::", "metadata::");
        if std::env::var_os("FLOTILLA_WRITE_DOCS").is_some() {
            fs::write(&stored, &code)?;
        }
        let is_fresh = fs::read_to_string(&stored)? == code;
        assert!(is_fresh, "{name} is out of date: FLOTILLA_WRITE_DOCS=1 cargo test -p flotilla-proto --test generated");
    }
    Ok(())
}

#[test]
fn every_secret_of_a_stored_message_can_be_erased() -> Result<(), Box<dyn Error>> {
    let messages: Vec<MessageDescriptor> = compile()?.descriptor_pool().all_messages().collect();
    let is_part = |message: &MessageDescriptor| {
        let mut fields = messages.iter().flat_map(|message| message.fields());
        fields.any(|field| field.kind().as_message() == Some(message))
    };
    // `Remote` is both a part of a command and a record.
    let stored = messages.iter().filter(|message| !is_part(message) || message.name() == "Remote");
    let secrets = stored.map(|message| (message.name().to_owned(), paths(message)));
    let secrets: Vec<_> = secrets.filter(|(_, paths)| !paths.is_empty()).collect();
    let listed = SECRETS.iter().map(|(name, paths)| {
        let paths: Vec<Vec<u32>> = paths.iter().map(|path| path.to_vec()).collect();
        ((*name).to_owned(), paths)
    });
    assert_eq!(listed.collect::<Vec<_>>(), secrets, "correct SECRETS in proto/src/metadata/secret.rs");
    Ok(())
}

fn is_secret(field: &FieldDescriptor) -> bool {
    field.options().get_field_by_name("debug_redact").is_some_and(|option| option.as_bool() == Some(true))
}

/// Paths of field numbers to the secrets of a message.
fn paths(message: &MessageDescriptor) -> Vec<Vec<u32>> {
    let mut found = Vec::new();
    for field in message.fields() {
        let inner = match field.kind() {
            _ if is_secret(&field) => vec![Vec::new()],
            Kind::Message(message) => paths(&message),
            _ => Vec::new(),
        };
        found.extend(inner.into_iter().map(|rest| [vec![field.number()], rest].concat()));
    }
    found
}
