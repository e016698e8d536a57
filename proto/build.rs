//! Compiles `weir/v1/*.proto` without protoc, in two passes: first the messages, then the services, so that
//! their signatures can use [`Encoded`] for messages that are sent to many peers.
//!
//! [`Encoded`]: crate::encoded::Encoded

use std::path::PathBuf;
use std::{env, error, fs};

const FILES: [&str; 5] = [
    "weir/v1/common.proto",
    "weir/v1/entries.proto",
    "weir/v1/feed.proto",
    "weir/v1/liveness.proto",
    "weir/v1/shard.proto",
];

/// The messages that are encoded once and sent to many peers.
const SHARED: [&str; 2] = ["FeedAnswer", "FromNode"];

#[expect(clippy::disallowed_methods, reason = "cargo passes OUT_DIR in the environment")]
fn out_dir(name: &str) -> Result<PathBuf, Box<dyn error::Error>> {
    let dir = PathBuf::from(env::var("OUT_DIR")?).join(name);
    fs::create_dir_all(&dir)?;
    Ok(dir)
}

fn main() -> Result<(), Box<dyn error::Error>> {
    let files = protox::compile(FILES, ["."])?;
    tonic_prost_build::configure()
        .build_client(false)
        .build_server(false)
        .bytes(".")
        .out_dir(out_dir("messages")?)
        .compile_fds(files.clone())?;
    let services = tonic_prost_build::configure()
        .build_transport(false)
        .codec_path("crate::encoded::WireCodec")
        .extern_path(".weir.v1", "crate::wire")
        .out_dir(out_dir("services")?);
    SHARED
        .into_iter()
        .fold(services, |services, name| {
            let shared = format!("crate::encoded::Encoded<crate::wire::{name}>");
            services.extern_path(format!(".weir.v1.{name}"), shared)
        })
        .compile_fds(files)?;
    for file in FILES {
        println!("cargo::rerun-if-changed={file}");
    }
    Ok(())
}
