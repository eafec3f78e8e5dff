//! Repeats failed requests. A store that fails gets a few attempts, so that clients soon learn of it. A store that throttles is
//! waited for until the time limit of the operation.

use crate::{
    Metrics, Operation,
    bucket::{ATTEMPTS, BACKOFF, BACKOFF_MAX},
};
use aws_sdk_s3::{
    config::{
        Builder, ConfigBag, Intercept, RuntimeComponents,
        interceptors::{BeforeTransmitInterceptorContextRef, FinalizerInterceptorContextRef, InterceptorContext},
        retry::{ClassifyRetry, RetryAction, RetryConfig, RetryPartition, TokenBucket},
    },
    error::BoxError,
};
use aws_smithy_runtime_api::client::{
    orchestrator::{HttpResponse, Metadata},
    retries::RequestAttempts,
};

pub(super) fn configure(builder: Builder, metrics: Metrics) -> Builder {
    let config = RetryConfig::standard().with_max_attempts(ATTEMPTS).with_initial_backoff(BACKOFF);
    // The SDK's own quota would end all retries after about fifty throttled requests.
    let partition = RetryPartition::custom("s3").token_bucket(TokenBucket::unlimited()).build();
    let builder = builder.retry_config(config.with_max_backoff(BACKOFF_MAX)).retry_partition(partition);
    builder.retry_classifier(Throttled).interceptor(Retries(metrics))
}

/// True for 429, and for 503 `SlowDown`. A response to HEAD has no body with the code.
fn is_throttled(response: &HttpResponse) -> bool {
    let says_so = |body: &[u8]| body.is_empty() || String::from_utf8_lossy(body).contains("<Code>SlowDown");
    match response.status().as_u16() {
        429 => true,
        503 => response.body().bytes().is_some_and(says_so),
        _ => false,
    }
}

/// The SDK does not repeat a request after 429.
#[derive(Debug)]
struct Throttled;

impl ClassifyRetry for Throttled {
    fn name(&self) -> &'static str {
        "Throttled"
    }

    fn classify_retry(&self, context: &InterceptorContext) -> RetryAction {
        match context.response().is_some_and(is_throttled) {
            true => RetryAction::throttling_error(),
            false => RetryAction::NoActionIndicated,
        }
    }
}

/// Counts retries, and adds an attempt for each throttled one.
#[derive(Debug)]
struct Retries(Metrics);

impl Intercept for Retries {
    fn name(&self) -> &'static str {
        "Retries"
    }

    fn read_before_attempt(
        &self,
        _context: &BeforeTransmitInterceptorContextRef<'_>,
        _components: &RuntimeComponents,
        bag: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        if bag.load::<RequestAttempts>().is_some_and(|attempts| attempts.attempts() > 1) {
            let operation = match bag.load::<Metadata>().map(Metadata::name) {
                Some("PutObject") => Operation::Put,
                Some("UploadPart") => Operation::Part,
                Some("CreateMultipartUpload") => Operation::Create,
                Some("CompleteMultipartUpload") => Operation::Complete,
                Some("AbortMultipartUpload") => Operation::Abort,
                Some("DeleteObjects" | "DeleteObject") => Operation::Delete,
                Some("HeadObject" | "HeadBucket") => Operation::Length,
                Some("ListObjectsV2") => Operation::List,
                Some(_) | None => Operation::Read,
            };
            self.0.retried(operation);
        }
        Ok(())
    }

    fn read_after_attempt(
        &self,
        context: &FinalizerInterceptorContextRef<'_>,
        _components: &RuntimeComponents,
        bag: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        if context.response().is_some_and(is_throttled)
            && let Some(config) = bag.load::<RetryConfig>().cloned()
        {
            let attempts = config.max_attempts().saturating_add(1);
            bag.interceptor_state().store_put(config.with_max_attempts(attempts));
        }
        Ok(())
    }
}
