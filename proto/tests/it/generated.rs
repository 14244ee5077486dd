//! Checks that the generated code matches the `.proto` files.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Compiles the `.proto` files, keeping their comments.
pub fn compile(root: &Path) -> protox::Compiler {
    let entries = fs::read_dir(root.join("proto/registry/v1")).expect("readable");
    let mut files: Vec<String> = entries
        .map(|entry| format!("registry/v1/{}", entry.expect("readable").file_name().display()))
        .filter(|file| file.ends_with(".proto"))
        .collect();
    files.sort();
    files.extend(["raft/v1/raft.proto", "service_registry.proto"].map(String::from));
    let mut compiler = protox::Compiler::new([root.join("proto")]).expect("the include path exists");
    compiler.include_source_info(true).open_files(files).expect("the .proto files compile");
    compiler
}

/// The services that get a client stub, and those that get a server stub. The node's client ports and most calls of the
/// SDK use the table of calls instead.
const CLIENTS: &[&str] =
    &["Raft", "Leader", "Registry", "Admin", "Catalog", "Deploys", "Keys", "Overview", "Settings"];
const SERVERS: &[&str] = &["Raft", "Leader", "Registry"];

/// Generates only the stubs that are used.
struct Stubs;

impl prost_build::ServiceGenerator for Stubs {
    fn generate(&mut self, service: prost_build::Service, code: &mut String) {
        let is_in = |names: &[&str]| names.contains(&service.name.as_str());
        let stubs = tonic_prost_build::configure().build_client(is_in(CLIENTS)).build_server(is_in(SERVERS));
        stubs.service_generator().generate(service, code);
    }
}

/// Generates Rust code from the `.proto` files into `out`.
fn generate(root: &Path, out: &Path) {
    let compiler = compile(root);
    let descriptors = compiler.file_descriptor_set();
    let encoded = compiler.encode_file_descriptor_set();
    fs::write(out.join("descriptors.bin"), &encoded).expect("the directory is writable");

    let mut prost = prost_build::Config::new();
    prost.btree_map(["."]).bytes([".raft.v1"]).skip_debug([".registry.v1.CreateTokenResponse"]);
    prost
        .out_dir(out)
        .service_generator(Box::new(Stubs))
        .compile_fds(descriptors)
        .expect("code can be generated");
    pbjson_build::Builder::new()
        .register_descriptors(&encoded)
        .expect("descriptors decode")
        .ignore_unknown_fields()
        .btree_map(["."])
        .out_dir(out)
        .build(&[".registry.v1"])
        .expect("JSON code can be generated");
}

/// Returns the package's directory.
pub fn root() -> PathBuf {
    std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs the test").into()
}

/// Checks a generated file, or writes it if `UPDATE` is set. `path` is relative to the package.
pub fn assert_current(path: &str, fresh: &[u8]) {
    let committed = root().join(path);
    if fs::read(&committed).ok().as_deref() != Some(fresh) {
        assert!(std::env::var_os("UPDATE").is_some(), "{path} is stale: run `UPDATE=1 cargo test -p proto`");
        fs::write(committed, fresh).expect("the file is writable");
    }
}

#[test]
fn generated_code_is_current() {
    let fresh = tempfile::tempdir().expect("a temporary directory");
    generate(&root(), fresh.path());
    for entry in fs::read_dir(fresh.path()).expect("readable").map(|e| e.expect("readable")) {
        assert_current(
            &format!("src/gen/{}", entry.file_name().display()),
            &fs::read(entry.path()).expect("readable"),
        );
    }
}
