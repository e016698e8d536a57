//! Asks a server for its version and for the client's identity, and passes both to the report.

use serde_json::{Value, json};

use crate::client::{ApiRequest, LoadClient, RequestError};
use crate::report::Report;
use crate::report::document::Document;
use crate::report::require::Requirement;
use crate::report::subject::Subject;
use crate::run::{Endpoint, RunError};

impl Subject {
    /// Asks the server for its version, and who the client is.
    pub(crate) async fn identify(client: &LoadClient) -> Result<Self, RunError> {
        let mut subject = Self::default();
        let version = subject.ask(client, &ApiRequest::get("/version")).await?;
        subject.server_version = version["gitVersion"].as_str().map(str::to_owned);
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        let request =
            ApiRequest::create("/apis/authentication.k8s.io/v1/selfsubjectreviews", review.to_string());
        let user = &subject.ask(client, &request).await?["status"]["userInfo"];
        subject.user = user["username"].as_str().map(str::to_owned);
        subject.groups = serde_json::from_value(user["groups"].clone()).unwrap_or_default();
        Ok(subject)
    }

    /// Returns null if the server refuses.
    async fn ask(&mut self, client: &LoadClient, request: &ApiRequest) -> Result<Value, RunError> {
        let response = match client.send(request).await {
            Ok(response) => response,
            Err(RequestError::Refused { .. }) => return Ok(Value::Null),
            Err(source) => return Err(RunError::of_first_request(source)),
        };
        self.through_weir |= !response.answered_by.is_empty();
        let (body, _) = response.body.read_to_end().await.unwrap_or_default();
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    }
}

impl<'a> Document<'a> {
    /// Judges a report on these endpoints.
    pub fn new(
        report: &'a Report,
        endpoints: &[&Endpoint],
        requirements: &[Requirement],
        error: Option<String>,
    ) -> Self {
        let subject = |endpoint: &&Endpoint| endpoint.target.meter.subject.lock().reported_as(&endpoint.name);
        Self::of_subjects(report, endpoints.iter().map(subject).collect(), requirements, error)
    }
}
