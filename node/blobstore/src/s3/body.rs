use crate::{bucket::Body, budget::Payload};
use aws_runtime::auth::SigV4OperationSigningConfig;
use aws_sdk_s3::{
    config::{ConfigBag, Intercept, RuntimeComponents, interceptors::BeforeTransmitInterceptorContextMut},
    error::BoxError,
    primitives::{ByteStream, SdkBody},
};
use aws_sigv4::http_request::SignableBody;

/// Creates a request body that can be sent repeatedly.
pub(super) fn stream(payload: &Payload) -> ByteStream {
    let payload = payload.clone();
    ByteStream::new(SdkBody::retryable(move || SdkBody::from_body_1_x(Body::new(&payload))))
}

/// Signs this SHA-256 of the body, in hexadecimal, or else only the headers.
#[derive(Debug)]
pub(super) struct Signed(pub(super) Option<String>);

impl Intercept for Signed {
    fn name(&self) -> &'static str {
        "SignedPayload"
    }

    fn modify_before_signing(
        &self,
        _context: &mut BeforeTransmitInterceptorContextMut<'_>,
        _components: &RuntimeComponents,
        bag: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        if let Some(mut signing) = bag.load::<SigV4OperationSigningConfig>().cloned() {
            signing.signing_options.payload_override =
                Some(self.0.clone().map_or(SignableBody::UnsignedPayload, SignableBody::Precomputed));
            bag.interceptor_state().store_put(signing);
        }
        Ok(())
    }
}
