//! Reads the Prometheus metrics and health endpoints of local servers.

use anyhow::{Context as _, Result, ensure};
use flotilla_client::http::{Body, Client, Settings};
use std::time::Duration;

const RESPONSE_BYTES_MAX: usize = 16 << 20;
const REQUEST_MAX: Duration = Duration::from_secs(20);

/// A client for plain HTTP on loopback.
#[derive(Clone)]
pub(super) struct Scraper(Client);

impl Scraper {
    pub(super) fn new() -> Result<Self> {
        Ok(Self(Client::new(Settings { proxies: None, ..Settings::default() })?))
    }

    /// The body of a successful GET.
    pub(super) async fn get(&self, port: u16, path: &str) -> Result<String> {
        let url = format!("http://127.0.0.1:{port}{path}");
        let request = http::Request::get(&url).body(Body::empty())?;

        let exchange = async { self.0.send(request).await?.read(RESPONSE_BYTES_MAX).await };
        let answer = tokio::time::timeout(REQUEST_MAX, exchange).await.with_context(|| format!("GET {url}"))??;
        ensure!(answer.status.is_success(), "GET {url} returned {}", answer.status);
        Ok(String::from_utf8_lossy(&answer.body).into_owned())
    }
}

/// One line of the text format.
pub(super) struct Sample<'a> {
    labels: &'a str,
    pub value: f64,
}

impl Sample<'_> {
    pub(super) fn label(&self, name: &str) -> Option<&str> {
        let mut pairs = self.labels.split(',').filter_map(|pair| pair.split_once('='));
        pairs.find(|(key, _)| *key == name).map(|(_, value)| value.trim_matches('"'))
    }
}

/// The samples of the metric `name`.
pub(super) fn samples<'a>(text: &'a str, name: &'a str) -> impl Iterator<Item = Sample<'a>> {
    text.lines().filter_map(move |line| {
        let (labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
        let labels = if labels.is_empty() { labels } else { labels.strip_prefix('{')?.strip_suffix('}')? };
        Some(Sample { labels, value: value.parse().ok()? })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_samples_of_the_named_metric_are_read() {
        let text = "# HELP calls Calls.\ncalls 1\ncalls_failed 2\ncalls{name=\"Get\",type=\"s3\"} 3e+06\n";

        let found: Vec<_> = samples(text, "calls").collect();

        assert_eq!(found.iter().map(|sample| sample.value).collect::<Vec<_>>(), [1.0, 3e6]);
        assert_eq!(found.iter().map(|sample| sample.label("name")).collect::<Vec<_>>(), [None, Some("Get")]);
    }
}
