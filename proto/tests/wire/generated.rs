//! Generates the code in `generated/` from `weir/v1/*.proto`. It is committed, so that a build of weir does not
//! compile the generator.

use std::path::Path;
use std::{env, fs, process};

const FILES: [&str; 5] = [
    "weir/v1/common.proto",
    "weir/v1/expiry.proto",
    "weir/v1/feed.proto",
    "weir/v1/liveness.proto",
    "weir/v1/shard.proto",
];

/// The messages that are encoded once and sent to many peers.
const SHARED: [&str; 2] = ["FeedResponse", "FromNode"];

/// Each file as the generator names it, and as it is committed.
const OUTPUTS: [(&str, &str); 2] =
    [("messages/weir.v1.rs", "generated/messages.rs"), ("services/weir.v1.rs", "generated/services.rs")];

/// Generates the services in a second pass, so that their signatures can use `Encoded` for the shared messages.
fn generate(root: &Path, out: &Path) {
    let files = protox::compile(FILES, [root]).unwrap();
    fs::create_dir_all(out.join("messages")).unwrap();
    tonic_prost_build::configure()
        .build_client(false)
        .build_server(false)
        .bytes(".")
        .out_dir(out.join("messages"))
        .compile_fds(files.clone())
        .unwrap();

    fs::create_dir_all(out.join("services")).unwrap();
    let mut services = tonic_prost_build::configure()
        .build_transport(false)
        .codec_path("crate::encoded::WireCodec")
        .extern_path(".weir.v1", "crate::wire")
        .out_dir(out.join("services"));
    for name in SHARED {
        let shared = format!("crate::encoded::Encoded<crate::wire::{name}>");
        services = services.extern_path(format!(".weir.v1.{name}"), shared);
    }
    services.compile_fds(files).unwrap();
}

#[test]
fn the_generated_code_is_current() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let out = env::temp_dir().join(format!("weir-generated-{}", process::id()));
    generate(root, &out);
    let outputs = OUTPUTS.map(|(generated, committed)| (fs::read(out.join(generated)).unwrap(), committed));
    fs::remove_dir_all(out).unwrap();

    for (code, committed) in outputs {
        if env::var_os("WEIR_RECORD").is_some() {
            fs::write(root.join(committed), &code).unwrap();
        }
        assert!(
            fs::read(root.join(committed)).unwrap() == code,
            "{committed} is outdated; run: WEIR_RECORD=1 cargo test --workspace --no-default-features --test wire generated"
        );
    }
}
