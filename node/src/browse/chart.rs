//! The README and the values of a Helm chart. Nothing is written to a disk.

use super::{Browser, Error, documents::Manifests, repository};
use crate::auth::{Grant, Pull};
use flate2::read::GzDecoder;
use flotilla_client::text;
use flotilla_proto::{admin::repositories::Chart, oci::Digest};
use std::{
    io::{self, Read as _},
    time::Duration,
};
use tokio::time::timeout;

const ARCHIVE: &str = "application/vnd.cncf.helm.chart.content.v1.tar+gzip";
/// Limits for the start of the archive that is read, for what is unpacked of it, and for each file.
const PACKED_BYTES_MAX: u64 = 4 << 20;
const UNPACKED_BYTES_MAX: u64 = 16 << 20;
const FILE_BYTES_MAX: u64 = 256 << 10;
/// Number of charts that are read at once, and the longest time for one.
pub(super) const READING_MAX: usize = 4;
const LIMIT: Duration = Duration::from_secs(15);

impl Browser {
    pub(crate) async fn chart(&self, grant: &Grant<Pull>, digest: Digest) -> Result<Chart, Error> {
        let name = grant.repository().clone();
        let archive = self.read(move |view| {
            let manifest = Manifests::new(view, repository(view, &name)?.id).read(Some(digest))?.unwrap_or_default();
            Ok(manifest.parts().iter().find(|part| part.media_type.0 == ARCHIVE).and_then(|part| part.digest()))
        });
        let archive = archive.await?.ok_or(Error::Invalid("this is not a Helm chart"))?;
        self.ensure_not_blocked(grant, digest).await?;

        let read = async {
            let _turn = self.charts.acquire().await;
            let packed =
                self.registry.read_start(self.registry.blob(grant, archive).await?.value, PACKED_BYTES_MAX).await?;
            self.in_turn(move || unpack(&packed)).await
        };
        timeout(LIMIT, read)
            .await
            .map_err(|_| Error::Busy)??
            .map_err(|_| Error::Invalid("the chart is damaged, or too large to show"))
    }

    /// A chart may be blocked for a secret in its values. No caller is exempt from `blocked`.
    pub(super) async fn ensure_not_blocked(&self, grant: &Grant<Pull>, digest: Digest) -> Result<(), Error> {
        let name = grant.repository().clone();
        let body = self.read(move |view| Ok(view.manifest_body(repository(view, &name)?.id, &digest)?)).await?;

        let objection = self.registry.trust().objection(grant, (digest, &body.unwrap_or_default()), &|_| false).await?;
        match objection.filter(|objection| objection.refuses).map(|objection| objection.ruling) {
            Some(ruling) => Err(Error::Forbidden(format!("{} blocks this chart: {}", ruling.source(), ruling.reason))),
            None => Ok(()),
        }
    }
}

fn unpack(packed: &[u8]) -> io::Result<Chart> {
    let mut chart = Chart::default();
    for entry in tar::Archive::new(GzDecoder::new(packed).take(UNPACKED_BYTES_MAX)).entries()? {
        let entry = entry?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).to_ascii_lowercase();
        // Deeper files belong to the charts that this one depends on.
        let file = match path.split_once('/').filter(|_| entry.header().entry_type().is_file()) {
            Some((_, "readme.md")) => &mut chart.readme,
            Some((_, "values.yaml")) => &mut chart.values,
            _ => continue,
        };
        chart.is_cut |= entry.size() > FILE_BYTES_MAX;
        let mut bytes = Vec::new();
        entry.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
        *file = Some(text::decode(&bytes).to_string());
        if chart.readme.is_some() && chart.values.is_some() {
            break;
        }
    }
    Ok(chart)
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::{Compression, write::GzEncoder};

    fn pack(files: &[(&str, &[u8])]) -> Vec<u8> {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        for (path, content) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            archive.append_data(&mut header, path, *content).unwrap();
        }
        archive.into_inner().unwrap().finish().unwrap()
    }

    #[test]
    fn only_the_files_of_the_chart_itself_are_read_within_limits() {
        let chart = unpack(&pack(&[
            ("api/charts/db/README.md", b"other"),
            ("api/values.yaml", &vec![b'#'; 1 << 20]),
            ("api/README.md", b"\xef\xbb\xbfown"),
        ]))
        .unwrap();
        assert_eq!(
            (chart.readme.unwrap().as_str(), chart.values.unwrap().len(), chart.is_cut),
            ("own", 256 << 10, true)
        );
        assert!(unpack(&pack(&[("api/zeros", &vec![0; 17 << 20]), ("api/README.md", b"late")])).is_err());
        assert!(unpack(b"this is no archive").is_err());
    }
}
