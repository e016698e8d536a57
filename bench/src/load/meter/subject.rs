//! The server, the identity and the data of a run.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::{Value, json};

use crate::load::client::{ApiRequest, LoadClient, RequestError};
use crate::load::run::RunError;

/// The facts about one endpoint. Those that the server does not tell are `None`.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Subject {
    pub(crate) name: String,
    pub(crate) server_version: Option<String>,
    pub(crate) through_weir: bool,
    pub(crate) user: Option<String>,
    pub(crate) groups: Vec<String>,
    /// The credentials of the reading clients, unless they are the user's.
    pub(crate) clients: Option<String>,
    /// The objects that the load reads, by resource.
    pub(crate) objects: BTreeMap<String, usize>,
    pub(crate) notes: BTreeSet<String>,
}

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
            Err(source @ RequestError::Connection(_)) => {
                return Err(RunError::Request {
                    what: "connect (a server without HTTP/2 needs --http1)",
                    source,
                });
            }
            Err(source) => return Err(RunError::Request { what: "connect", source }),
        };
        self.through_weir |= !response.answered_by.is_empty();
        let (body, _) = response.body.read_to_end().await.unwrap_or_default();
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    }

    /// The facts for a report on the endpoint `name`.
    pub(crate) fn reported_as(&self, name: &str) -> Self {
        let mut subject = Self { name: name.to_owned(), ..self.clone() };
        if self.clients.is_none() && self.groups.iter().any(|group| group == "system:masters") {
            let note = "the user is in system:masters, which is exempt from flow control; other users may be queued or rejected";
            subject.notes.insert(note.to_owned());
        }
        subject
    }
}
