//! The real cosign, in both of its forms.

use super::*;

const REPOSITORY: &str = "prod/pay/api";
const AS_TAG: &str = "--yes --use-signing-config=false --new-bundle-format=false --tlog-upload=false";
const AS_BUNDLE: &str = "--yes --signing-config sc.json --trusted-root tr.json";

impl Site {
    async fn cosign(&self, words: &str, key: &str, tag: &str) {
        self.place
            .sh(&format!("cosign {words} --key {key}.key registry.example.com/{REPOSITORY}:{tag}"))
            .await
            .unwrap();
    }

    /// The reference of the only signature of an image.
    async fn signature(&self, form: &str, image: &str) -> String {
        let referrers = read(&self.cluster.client(), &format!("/v2/{REPOSITORY}/referrers/{image}")).await;
        match form {
            AS_TAG => format!("{}.sig", image.replace(':', "-")),
            _ => referrers["manifests"][0]["digest"].as_str().unwrap().to_owned(),
        }
    }

    /// Attaches the signature of `signed` to `image`. With `rewrites`, its payload names that image.
    async fn transplant(&self, form: &str, signed: &str, image: &str, rewrites: bool) {
        let client = self.cluster.client();
        let mut manifest =
            read(&client, &format!("/v2/{REPOSITORY}/manifests/{}", self.signature(form, signed).await)).await;
        if rewrites {
            let rewrite = |text: &[u8]| String::from_utf8_lossy(text).replace(&signed[7..], &image[7..]);
            let layer = &mut manifest["layers"][0];
            let blob =
                client.get(&format!("/v2/{REPOSITORY}/blobs/{}", layer["digest"].as_str().unwrap())).await.unwrap();
            let mut json: Value = serde_json::from_str(&rewrite(&blob.body)).unwrap();
            if let Some(payload) = json.pointer_mut("/dsseEnvelope/payload") {
                *payload = STANDARD.encode(rewrite(&STANDARD.decode(payload.as_str().unwrap()).unwrap())).into();
            }
            let stored = self.store(REPOSITORY, "", json.to_string().into()).await;
            (layer["digest"], layer["size"]) = (stored["digest"].clone(), stored["size"].clone());
        }
        if let Some(subject) = manifest.pointer_mut("/subject/digest") {
            *subject = image.into();
        }
        let body = manifest.to_string();
        let reference = if form == AS_TAG { self.signature(form, image).await } else { digest_of(body.as_bytes()) };
        client.put_manifest(REPOSITORY, &reference, body.as_bytes()).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs cosign, openssl"]
async fn only_a_signature_of_this_image_by_a_named_key_lets_it_pass() {
    let site = Site::start("cosign", 3).await;
    let (place, client) = (&site.place, site.cluster.client());
    let script = "cosign generate-key-pair; cosign generate-key-pair --output-key-prefix wrong; echo '{}' >predicate
        openssl genrsa -out rsa.pem 2048; openssl ecparam -name secp384r1 -genkey -noout -out p384.pem
        for key in rsa p384; do cosign import-key-pair --key $key.pem --output-key-prefix $key; done";
    place.sh(script).await.unwrap();
    let public = |key: &str| std::fs::read_to_string(place.path(&format!("{key}.pub"))).unwrap();
    let lines: Vec<String> =
        public("cosign").lines().filter(|line| !line.starts_with('-')).map(str::to_owned).collect();
    site.apply(&site.book.block("policy").replace('…', &lines.join("\n    "))).await;
    client.push_image(REPOSITORY, "v1", "v1").await.unwrap();
    place.sh(site.book.block("sign")).await.unwrap();
    let keys = json!({"release": public("cosign"), "rsa": public("rsa"), "p384": public("p384")});
    site.apply(&format!(
        "keys: {keys}\ntrust: [{{repositories: '**', signedby: [release, rsa, p384], exempt: 'robot:ci'}}]"
    ))
    .await;
    assert_eq!(site.refusal(REPOSITORY, "v1").await, None);

    for (number, form) in [AS_TAG, AS_BUNDLE].into_iter().enumerate() {
        let push = async |case: &str| {
            let tag = format!("{case}-{number}");
            (client.push_image(REPOSITORY, &tag, &tag).await.unwrap(), tag)
        };
        let is_blocked =
            async |tag: &str| site.refusal(REPOSITORY, tag).await.is_some_and(|said| said.contains("no signature by"));
        let (sign, attest) = (format!("sign {form}"), format!("attest --predicate predicate {form}"));
        for (words, key, blocks) in
            [(&sign, "rsa", false), (&sign, "p384", false), (&sign, "wrong", true), (&attest, "cosign", true)]
        {
            let (_, tag) = push(key).await;
            site.cosign(words, key, &tag).await;
            assert_eq!(is_blocked(&tag).await, blocks, "{words} {key}");
        }
        let (signed, tag) = push("signed").await;
        assert!(is_blocked(&tag).await);
        site.cosign(&sign, "cosign", &tag).await;
        assert!(!is_blocked(&tag).await);
        for (case, rewrites) in [("moved", false), ("changed", true)] {
            let (image, tag) = push(case).await;
            site.transplant(form, &signed, &image, rewrites).await;
            assert!(is_blocked(&tag).await, "{form} {case}");
        }
        client.push_image(REPOSITORY, &tag, "another digest").await.unwrap();
        assert!(is_blocked(&tag).await && !is_blocked(&signed).await);
        let path = format!("/v2/{REPOSITORY}/manifests/{}", site.signature(form, &signed).await);
        client.send(Method::DELETE, &path).await.unwrap().expect(202).unwrap();
        assert!(is_blocked(&signed).await);
    }
}
