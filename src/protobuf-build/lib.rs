//! Takes the place of the crate `protobuf-build` in the build script of `raft-proto`.
//!
//! That crate runs a prebuilt `protoc`, and panics if the variable `PROTOC` is not of version 3.
//! This one has the methods that the script calls, and parses the `.proto` file in Rust.

use std::path::PathBuf;
use std::{env, fs};

use protobuf_codegen_pure::{Codegen, Customize};

/// The `.proto` files to compile, and the directories in which their imports are looked up.
#[derive(Debug, Default)]
pub struct Builder {
    inputs: Vec<PathBuf>,
    includes: Vec<PathBuf>,
}

impl Builder {
    /// Creates a builder without input files.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds every file of a directory.
    pub fn search_dir_for_protos(&mut self, directory: &str) -> &mut Self {
        for entry in fs::read_dir(directory).expect("the crate has this directory") {
            self.inputs.push(entry.expect("it can be listed").path());
        }
        self
    }

    /// Sets the directories for imports.
    pub fn includes(&mut self, directories: &[String]) -> &mut Self {
        self.includes = directories.iter().map(PathBuf::from).collect();
        self
    }

    /// Does nothing, as the parser has Google's files built in.
    pub fn include_google_protos(&mut self) -> &mut Self {
        self
    }

    /// Writes a module for each file to `$OUT_DIR/protos`, and a `mod.rs` that declares them.
    pub fn generate(&self) {
        let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets it")).join("protos");
        fs::create_dir_all(&out).expect("the build directory is writable");
        let customize = Customize {
            gen_mod_rs: Some(true),
            ..Customize::default()
        };
        Codegen::new()
            .inputs(&self.inputs)
            .includes(&self.includes)
            .out_dir(&out)
            .customize(customize)
            .run()
            .expect("the files are valid");
    }
}
