use super::*;
use crate::oci::Algorithm;
use serde_json::{Value, json};

const OCI: &str = ManifestKind::OciManifest.as_str();
const DOCKER: &str = ManifestKind::DockerManifest.as_str();
const CONFIG: &str = IMAGE_CONFIGS[0];
const CHART: &str = "application/vnd.cncf.helm.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
const MODEL: &str = "application/vnd.ollama.image.model";

fn sha256(bytes: &[u8]) -> Digest {
    Digest::of(Algorithm::Sha256, bytes)
}

fn rootfs(layer: &[u8]) -> String {
    json!({"config": {}, "rootfs": {"diff_ids": [sha256(layer).to_string()]}}).to_string()
}

fn manifest([kind, config_type, layer_type]: [&str; 3], config: &str, layer: &[u8]) -> Value {
    let part = |kind, bytes| json!({"mediaType": kind, "digest": sha256(bytes).to_string()});
    json!({"mediaType": kind, "config": part(config_type, config.as_bytes()), "layers": [part(layer_type, layer)]})
}

fn classify(manifest: &Value) -> Runnability {
    Runnability::of(manifest.to_string().as_bytes())
}

fn probes(types: [&str; 3], config: &str, layer: &[u8]) -> Vec<Probe> {
    let Runnability::Doubtful(probes) = classify(&manifest(types, config, layer)) else { panic!("{types:?}") };
    probes
}

fn is_ruled_out(types: [&str; 3], config: &str, layer: &[u8]) -> bool {
    probes(types, config, layer).iter().any(|probe| {
        let blob = if probe.blob == sha256(layer) { layer } else { config.as_bytes() };
        probe.rules_out(&blob[..blob.len().min(probe.bytes.try_into().unwrap())], blob.len() as u64)
    })
}

#[test]
fn images_and_artifacts_with_an_empty_config_need_no_probe() {
    for (types, verdict) in [
        ([OCI, CONFIG, LAYER], Runnability::Runnable),
        ([OCI, CONFIG, "application/vnd.oci.image.layer.v1.tar+json"], Runnability::Runnable),
        ([DOCKER, CHART, LAYER], Runnability::Runnable),
        ([OCI, "application/vnd.wasm.config.v0+json", MODEL], Runnability::Runnable),
        ([OCI, "application/vnd.oci.empty.v1+json", LAYER], Runnability::Inert),
        (["", CHART, LAYER], Runnability::Inert),
    ] {
        assert_eq!(classify(&manifest(types, "{}", b"layer")), verdict, "{types:?}");
    }
}

#[test]
fn the_content_of_a_config_counts_whatever_its_type() {
    for config in ["", "name: app", "[1]", "null", r#"{"name": "rootfs", "config": 1}"#] {
        assert!(is_ruled_out([OCI, CHART, LAYER], config, b"layer"), "{config}");
    }
    for config in [
        &rootfs(b"layer"),
        r#"{"RootFſ": {}}"#,
        r#"{"\u0072ootfs": {}}"#,
        r#"{"rootfs": {}, "rootfs": null}"#,
        r#"{"rootfs": {}, "ROOTFS": null}"#,
        r#"{"only Go reads this": "\ud800", "rootfs": {}}"#,
        r#"{"architecture": "wasm"}"#,
        r#"{"config": {"cmd": ["sh"]}}"#,
        &(" ".repeat(1 << 20) + &rootfs(b"layer")),
    ] {
        assert!(!is_ruled_out([OCI, CHART, LAYER], config, b"layer"), "{}", config.trim());
    }
}

#[test]
fn a_layer_that_no_engine_can_unpack_rules_out_running() {
    for layer in [&b"GGUF"[..], &[b'7'; 600]] {
        assert!(is_ruled_out([DOCKER, IMAGE_CONFIGS[1], MODEL], "{}", layer));
        assert!(is_ruled_out([OCI, CONFIG, MODEL], &rootfs(layer), layer));
        assert!(!is_ruled_out([OCI, CONFIG, MODEL], &rootfs(b"of another image"), layer));
    }
    let [unsigned, signed] = [b"   777", b"000377"].map(|sum| [&[0xff][..], &[0; 147], sum, &[0; 358]].concat());
    let others: [&[u8]; 6] = [&unsigned, &signed, b"", &[0; 1024], b"\x5a\x2a\x4d\x18", b"sha256:1 sha256:2"];
    for layer in others.into_iter().chain(COMPRESSIONS) {
        assert!(!is_ruled_out([OCI, CONFIG, MODEL], &rootfs(layer), layer), "{layer:?}");
    }
}

#[test]
fn a_skipped_config_or_a_short_read_rules_out_nothing() {
    assert!(!probes([OCI, CONFIG, MODEL], &rootfs(b"GGUF"), b"GGUF")[1].rules_out(b"GGUF", 4));
    assert!(!probes([OCI, CONFIG, MODEL], "{}", b"GGUF")[0].rules_out(b"GG", 4));
}

#[test]
fn a_layer_for_lazy_pulls_is_runnable() {
    let mut lazy = manifest([OCI, CONFIG, MODEL], "{}", b"GGUF");
    lazy["layers"][0]["Annotations"] = json!({"io.github.containers.zstd-chunked.manifest-position": "1:2:3:1"});
    assert_eq!(classify(&lazy), Runnability::Runnable);
}

#[test]
fn an_index_is_inert_if_engines_must_ask_for_its_children() {
    assert_eq!(classify(&json!({"manifests": [{"mediaType": OCI}, {"mediaType": LAYER}]})), Runnability::Inert);
    for child in [json!({"mediaType": OCI, "urls": ["https://example.com"]}), json!({"mediaType": OCI, "Data": "e30="})]
    {
        assert_eq!(classify(&json!({"manifests": [child]})), Runnability::Runnable);
    }
}

#[test]
fn a_malformed_or_ambiguous_manifest_is_runnable() {
    assert_eq!(Runnability::of(b"{"), Runnability::Runnable);
    for key in ["Config", "Layers", "MediaType", "manifests", "fsLayers"] {
        let mut chart = manifest([OCI, CHART, LAYER], "{}", b"layer");
        chart[key] = json!([{}]);
        assert_eq!(classify(&chart), Runnability::Runnable, "{key}");
    }
}
