//! Compiles the .proto files without a system `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "proto/prometheus.proto",
        "proto/remote_read.proto",
        "proto/exposition.proto",
        "proto/raft.proto",
        "proto/node.proto",
        "proto/trace.proto",
        "proto/profile.proto",
    ];
    for file in files {
        println!("cargo:rerun-if-changed={file}");
    }
    let descriptors = protox::compile(files, ["proto"])?;
    tonic_prost_build::configure().bytes(".").compile_fds(descriptors)?;
    Ok(())
}
