//! Recognizes a proxy's login or maintenance page that comes with a successful status. It would otherwise pass for an
//! object's content, or for the confirmation of a write or a delete.

use aws_sdk_s3::config::interceptors::BeforeDeserializationInterceptorContextMut;
use aws_sdk_s3::config::{ConfigBag, Intercept, RuntimeComponents};
use aws_sdk_s3::operation::RequestId;
use aws_sdk_s3::operation::get_object::GetObjectOutput;
use aws_sdk_s3::primitives::SdkBody;
use aws_smithy_runtime_api::box_error::BoxError;

const BAD_GATEWAY: u16 = 502;
const REFUSAL: &str = "<Error><Code>ForeignPage</Code><Message>a web page instead of the storage's answer; check s3.endpoint, \
                       and any proxy or gateway in front of it</Message></Error>";

/// Turns an HTML answer to any request into a server error, unless it has the request id that S3 sends.
#[derive(Debug)]
pub(super) struct RejectPages;

impl Intercept for RejectPages {
    fn name(&self) -> &'static str {
        "RejectPages"
    }

    fn modify_before_deserialization(
        &self,
        context: &mut BeforeDeserializationInterceptorContextMut<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let response = context.response_mut();
        let is_html = response.headers().get("content-type").is_some_and(|kind| kind.starts_with("text/html"));
        // A 204 has no body, whatever type the server gives it.
        let has_content = response.status().is_success() && response.status().as_u16() != 204;
        if is_html && has_content && response.headers().get("x-amz-request-id").is_none() {
            *response.status_mut() = BAD_GATEWAY.try_into()?;
            *response.body_mut() = SdkBody::from(REFUSAL);
        }
        Ok(())
    }
}

/// Whether an answer has neither the request id nor the strong ETag that S3 sends with each object.
pub(super) fn is_anonymous(answer: &GetObjectOutput) -> bool {
    answer.request_id().is_none() && answer.e_tag().is_none_or(|tag| tag.starts_with("W/"))
}

/// Whether an [anonymous](is_anonymous) answer whose body begins with `start` is a message.
pub(super) fn is_message(content_type: &str, start: &[u8]) -> bool {
    let start = start.trim_ascii_start();
    let begins = |tag: &str| start.get(..tag.len()).is_some_and(|found| found.eq_ignore_ascii_case(tag.as_bytes()));
    start.is_empty()
        || ["text/", "json", "xml"].iter().any(|kind| content_type.contains(kind))
        || ["<html", "<!doctype", "<head", "<body", "<?xml", "<error"].into_iter().any(begins)
}
