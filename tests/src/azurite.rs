//! Azurite, Microsoft's emulator of Azure Blob Storage. The unit tests of the node use this file, too.

use base64::{
    Engine as _,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use jsonwebtoken::{Algorithm, EncodingKey};
use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

/// Name of the only account.
pub const ACCOUNT: &str = "flotilla";
/// Its key.
pub const KEY: &str = "a2V5IG9mIHRoZSB0ZXN0cw==";
/// Its only container.
pub const CONTAINER: &str = "images";

/// A running Azurite that keeps everything in memory.
pub struct Azurite {
    /// `host:port`
    pub address: String,
    process: Child,
    _dir: tempfile::TempDir,
}

impl Azurite {
    /// Starts it with an empty container. `FLOTILLA_AZURITE` names its folder.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start() -> Self {
        let home = std::env::var_os("FLOTILLA_AZURITE").expect("`tests/run.sh real` sets FLOTILLA_AZURITE");
        let main = PathBuf::from(home).join("node_modules/azurite/dist/src/blob/main.js");
        let dir = tempfile::tempdir().expect("a folder");
        let mut node = Command::new("node");
        node.arg(main).args(["--blobHost", "127.0.0.1", "--blobPort", "0", "--inMemoryPersistence"]);
        node.args(["--disableTelemetry", "--skipApiVersionCheck", "--silent"]).current_dir(dir.path());
        let process = node.env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{KEY}")).stdout(Stdio::piped()).spawn();
        let mut azurite = Self { address: String::new(), process: process.expect("node runs"), _dir: dir };
        let mut lines = BufReader::new(azurite.process.stdout.as_mut().expect("a pipe")).lines().map_while(Result::ok);
        let address = lines.find_map(|line| Some(line.split_once("listens on http://")?.1.to_owned()));
        azurite.address = address.expect("Azurite starts");
        azurite.call("PUT", "?restype=container&", b"");
        azurite
    }

    /// The settings of `storage.azure` for this container, if the service is at `address`.
    pub fn settings(address: &str) -> String {
        format!("accountname: {ACCOUNT}, container: {CONTAINER}, serviceurl: 'http://{address}/{ACCOUNT}'")
    }

    /// A query that permits everything: an account SAS.
    ///
    /// # Panics
    /// Never: the key is valid.
    pub fn permit() -> String {
        let (rights, end, version) = ("rwdlac", "2999-01-01T00:00:00Z", "2019-12-12");
        let text = format!("{ACCOUNT}\n{rights}\nb\nsco\n\n{end}\n\n\n{version}\n");
        let key = EncodingKey::from_base64_secret(KEY).expect("Base64");
        let signature = jsonwebtoken::crypto::sign(text.as_bytes(), &key, Algorithm::HS256).expect("an HMAC");
        let signature = BASE64_STANDARD.encode(BASE64_URL_SAFE_NO_PAD.decode(signature).expect("Base64"));
        format!("sv={version}&ss=b&srt=sco&sp={rights}&se={end}&sig={}", signature.replace('+', "%2B"))
    }

    /// Writes a blob without the registry's knowledge.
    pub fn put(&self, name: &str, content: &[u8]) {
        self.call("PUT", &format!("/{name}?"), content);
    }

    /// The names of all blobs, with their lengths.
    ///
    /// # Panics
    /// If there are more than one page has.
    pub fn objects(&self) -> BTreeMap<String, u64> {
        let page = self.call("GET", "?restype=container&comp=list&", b"");
        assert!(!page.contains("</NextMarker>"), "{page}");
        let object = |blob: &str| {
            let length = blob.split_once("<Content-Length>")?.1.split_once('<')?.0.parse().ok()?;
            Some((blob.split_once('<')?.0.to_owned(), length))
        };
        page.split("<Name>").skip(1).map(|blob| object(blob).expect(blob)).collect()
    }

    /// `target` follows the container's name, and ends where [`Self::permit`] begins.
    fn call(&self, method: &str, target: &str, body: &[u8]) -> String {
        let head = format!(
            "{method} /{ACCOUNT}/{CONTAINER}{target}{} HTTP/1.0\r\nhost: {}\r\nx-ms-blob-type: BlockBlob\r\ncontent-length: {}\r\n\r\n",
            Self::permit(),
            self.address,
            body.len()
        );
        let (mut stream, mut answer) = (TcpStream::connect(&self.address).expect("Azurite listens"), String::new());
        stream.set_read_timeout(Some(Duration::from_secs(120))).expect("a timeout");
        stream
            .write_all(&[head.as_bytes(), body].concat())
            .and_then(|()| stream.read_to_string(&mut answer))
            .expect(target);
        assert!(answer.starts_with("HTTP/1.1 20"), "{method} {target}: {answer}");
        answer
    }
}

impl Drop for Azurite {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}
