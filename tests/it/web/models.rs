//! The page of a machine learning model.

use super::*;
use crate::auth_docs::{Book, Place};

const CARD: &str = "---\nlicense: apache-2.0\ntags: [bert]\n---\n# Tiny\nIt **embeds**. <script>alert(1)</script>\n";

impl Site {
    async fn file(&self, name: &str, media_type: &str, annotation: (&str, &str), bytes: impl Into<Vec<u8>>) -> Value {
        let mut layer = self.blob(name, media_type, bytes).await;
        layer["annotations"] = json!({ annotation.0: annotation.1 });
        layer
    }

    /// Fails unless the page has all these texts.
    async fn expect_page(&self, path: &str, texts: &[&str]) -> String {
        let (_, html) = page(&self.cluster.client(), &self.sign_in("ann").await, path).await;
        for text in texts {
            assert!(html.contains(&text.replace("HOST", &self.cluster.nodes[0].http)), "{text} is missing from {html}");
        }
        html
    }
}

fn packed(path: &str, content: &str) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, path, content.as_bytes()).unwrap();
    archive.into_inner().unwrap()
}

#[tokio::test]
async fn each_format_shows_its_command_its_files_its_facts_and_its_card() {
    let site = Site::of(1).await;
    let card = ["Model card", "<strong>embeds</strong>", "&lt;script&gt;"];

    let name = "ml/plain";
    let title = "org.opencontainers.image.title";
    let layers = [
        site.file(name, LAYER, (title, "weights/model.safetensors"), vec![1; 2_000]).await,
        site.file(name, LAYER, (title, "README.md"), CARD).await,
    ];
    let config = site.blob(name, "application/vnd.oci.empty.v1+json", "{}").await;
    let artifact = json!({"artifactType": "application/vnd.unknown.artifact.v1", "config": config, "layers": layers});
    site.manifest(name, "v1", artifact).await;
    let texts = ["oras pull HOST/ml/plain:v1", "download=\"model.safetensors\"", "<dd>safetensors", "<dd>apache-2.0"];
    let html = site.expect_page("ml/plain:v1", &[&texts[..], &card].concat()).await;
    assert!(!html.contains("[bert]"), "the header of the card is no text");

    let name = "ml/pack";
    let (path, kind) = ("org.cncf.model.filepath", |kind: &str| format!("application/vnd.cncf.model.{kind}"));
    let layers = [
        site.file(name, &kind("weight.v1.raw"), (path, "tiny.onnx"), vec![2; 2_000]).await,
        site.file(name, &kind("doc.v1.tar"), (path, "README.md"), packed("README.md", CARD)).await,
    ];
    let config = json!({"descriptor": {"licenses": ["MIT"]}, "config": {"format": "onnx", "paramSize": "22m"}});
    let config = site.blob(name, &kind("config.v1+json"), config.to_string()).await;
    site.manifest(name, "v1", json!({"artifactType": kind("manifest.v1+json"), "config": config, "layers": layers}))
        .await;
    let texts = ["modctl extract HOST/ml/pack:v1 --output pack", "tiny.onnx", "README.md.tar\"", "<dd>MIT", "<dd>22m"];
    site.expect_page("ml/pack:v1", &[&texts[..], &card].concat()).await;
    site.expect_page(name, &["modctl pull HOST/ml/pack:v1"]).await;
    assert_eq!(site.api("images/ml/pack:v1").await["content"]["model"]["format"], "onnx");

    // Ollama would look for a name without a namespace in its own registry.
    for (name, command) in
        [("ml/chat", "ollama pull HOST/ml/chat:v1"), ("chat", "oras copy --to-oci-layout HOST/chat:v1")]
    {
        let layers = [
            site.blob(name, "application/vnd.ollama.image.model", vec![3; 2_000]).await,
            site.blob(name, "application/vnd.ollama.image.license", "\n  Apache License\n  Version 2.0").await,
        ];
        let config =
            json!({"model_format": "gguf", "model_family": "llama", "model_type": "135M", "file_type": "Q4_0"});
        let config = site.blob(name, "application/vnd.docker.container.image.v1+json", config.to_string()).await;
        site.manifest(name, "v1", json!({"config": config, "layers": layers})).await;
        let facts = [command, "<dd>gguf", "<dd>llama", "<dd>135M", "<dd>Q4_0", "<dd>Apache License<"];
        site.expect_page(&format!("{name}:v1"), &facts).await;
    }
}

#[tokio::test]
#[ignore = "needs oras"]
async fn the_command_on_the_page_fetches_the_files_that_the_manual_pushes() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let (book, place) = (Book::chapter(&["models.md"], "models"), Place::new());
    place.stands_for("registry.example.com", &cluster.nodes[0].http);
    place.stands_for("oras ", &format!("{} ", flotilla_tests::tool("clients").join("oras").display()));
    place.set("CARD", CARD);
    let files = r#"mkdir -p minilm/pooling; cd minilm; echo "$CARD" >README.md; echo {} >pooling/config.json; seq 9999 >model.safetensors"#;
    place.sh(files).await.unwrap();
    place.sh(&book.block("push").replace("oras push", "oras push --plain-http")).await.unwrap();
    book.close();

    let (_, html) = page(&cluster.client(), "", "ml/minilm:v1").await;
    assert!(["pooling/config.json", "<dd>apache-2.0", "Model card"].iter().all(|text| html.contains(text)), "{html}");
    let command = html.split("data-copy=\"").nth(1).unwrap().split('"').next().unwrap();
    place.sh(&format!("mkdir pulled; (cd pulled; {command} --plain-http); diff -r minilm pulled")).await.unwrap();
}
