//! Handles one public request: finds its endpoint, adds the common response headers, and updates metrics and logs.

use super::{
    admission,
    audit::{self, Who},
    body::{Body, RequestBody},
    challenge,
    connection::client::{Client, Connection},
    error::{self, Error},
    exchange::{Exchange, in_own_task},
    headers,
    http_server::{HttpServer, Setup},
    ollama, ops,
    origin::Origin,
    query::Query,
    record::Record,
    refusal::{self, RefusedRequest},
    request_info::RequestId,
    route::{Route, is_read, route},
    token,
    v2::{
        self,
        endpoint::{Endpoint, PathError},
    },
    web,
};
use crate::{
    proxy::Image,
    registry,
    stateless::{REMOVALS_PARAMETER, removals_page},
};
use flotilla_base::lifecycle::Lifecycle;
use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_body::Body as _;
use hyper::body::Incoming;
use tracing::debug;

impl HttpServer {
    /// Like [`HttpServer::handle`], but runs writes in a tracked task: a client that disconnects right after the last byte of its body
    /// must not cancel the write.
    pub(crate) async fn handle_detached(self, request: Request<Incoming>, lifecycle: Lifecycle) -> Response<Body> {
        if is_read(request.method()) {
            return self.handle(request).await;
        }
        in_own_task(&lifecycle, self.handle(request)).await
    }

    /// Answers one request.
    pub(crate) async fn handle(self, request: Request<Incoming>) -> Response<Body> {
        let id = self.request_id();
        let (mut head, incoming) = request.into_parts();
        let connection = head.extensions.get::<Connection>().copied().unwrap_or_default();
        let (client, origin) = self.setup().origins.of(&head.uri, &head.headers, connection);
        if let Some(address) = client {
            head.extensions.insert(Client(address));
        }
        head.extensions.insert(RequestId(id.clone()));
        let route = route(&head, &self);
        let mut exchange = Exchange::new(&head, incoming, self.setup().limits.progress);

        let who = Who::default();
        let record = Record::begin(&self.setup().metrics, &self.setup().access_log, &head, &route, &id, &who);
        let mut response = match exchange.check_head(&route, self.unhealthy(&route)) {
            Some(refusal) => error::respond(&refusal),
            None => record.instrument(self.answer(&head, &route, &exchange.body, &origin, &who)).await,
        };
        let outcome = exchange.complete(&mut response).await;

        let fields = response.headers_mut();
        fields.insert(headers::REQUEST_ID, headers::value(&id));
        headers::add(fields, &self.setup().headers);
        if let Route::Endpoint(_, Some(_)) = route
            && let Some(ns) = Query::of(&head.uri).get("ns")
        {
            fields.insert(headers::OCI_NAMESPACE, headers::value(ns));
        }
        if head.headers.contains_key(headers::CLUSTER)
            && let Some(cluster_id) = self.cluster_id()
        {
            fields.insert(headers::CLUSTER, headers::value(cluster_id));
        }
        if matches!(route, Route::Token) {
            // Overrides the configured headers: a token belongs to one caller and must not be cached.
            fields.insert(header::CACHE_CONTROL, headers::NO_STORE);
        }
        web::protect(&route, &mut response);
        v2::blocks::finish_for_stateless_node(&head, &mut response);
        exchange.close_if_needed(&mut response, &self.setup().readiness.borrow(), &self.setup().health);
        let bytes = response.body().size_hint().exact().unwrap_or_default();
        if head.method == Method::HEAD {
            if !response.headers().contains_key(header::CONTENT_LENGTH) && !bodiless(response.status()) {
                response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(bytes));
            }
            *response.body_mut() = Body::Empty;
        } else if bytes == 0 && !bodiless(response.status()) {
            response.headers_mut().insert(header::CONTENT_LENGTH, headers::ZERO);
        }

        record.finish(&id, outcome, response.body_mut());
        if let Some(audit) = &self.setup().audit
            && let Some(line) = audit::line(&head, &route, &who, &id, &response)
        {
            audit.write(line).await;
        }
        response
    }

    async fn answer(
        &self,
        head: &Parts,
        route: &Route,
        body: &RequestBody,
        origin: &Origin<'_>,
        who: &Who,
    ) -> Response<Body> {
        let pass = admission::pass(self.admission(), head, route);
        let result = pass.scope(self.dispatch(head, route, body, origin, who)).await;
        admission::leave(pass, head, result).await.unwrap_or_else(|error| {
            let mut response =
                RefusedRequest { http_server: self, head, origin, caller: None, repository: None }.respond(&error);
            if response.status() == StatusCode::UNAUTHORIZED
                && let Some(challenge) = self.access().password_challenge()
            {
                response.headers_mut().insert(header::WWW_AUTHENTICATE, headers::value(challenge));
            }
            response
        })
    }

    async fn dispatch(
        &self,
        head: &Parts,
        route: &Route,
        body: &RequestBody,
        origin: &Origin<'_>,
        who: &Who,
    ) -> Result<Response<Body>, Error> {
        // The checks of load balancers name no repository.
        if route.repository().is_some() {
            self.registry().metadata().record_client();
        }

        let call = || web::Call::new(self, head, body, origin, who);
        match route {
            Route::Nothing(error) => Err((*error).into()),
            // A CORS preflight request: browsers send it without credentials.
            _ if head.method == Method::OPTIONS && self.shares() => Ok(preflight(route)),
            Route::Root => match head.method {
                Method::GET | Method::HEAD => Ok(web::root(self.setup(), head, origin)),
                _ => Err(Error::Method { allow: route.methods() }),
            },
            Route::Probe(path) => {
                self.fleet().note(&head.headers);
                if let Some(cursor) = Query::of(&head.uri).get(REMOVALS_PARAMETER) {
                    let page = self.registry().metadata().view().and_then(|view| removals_page(&view, &cursor));
                    return Ok(ops::json_text(StatusCode::OK, page.map_err(registry::Error::from)?));
                }
                let Setup { readiness, health, .. } = self.setup();
                ops::probe(path, readiness, health).ok_or(PathError::NotFound.into())
            }
            Route::Token => match self.access().issuer() {
                Some(issuer) => Box::pin(token::answer(self, issuer, head, body, who)).await,
                None => Err(PathError::NotFound.into()),
            },
            Route::Endpoint(endpoint, image) => {
                self.endpoint(head, (endpoint, image.as_ref()), body, origin, who).await
            }
            // Boxed, so that the futures of all other requests stay small.
            Route::Ui(path) => Box::pin(async { web::ui::answer(&call()?, path).await }).await,
            Route::Api(path) => Box::pin(async { web::api::answer(&call()?, path).await }).await,
            Route::Site => Box::pin(super::site::answer(self, head, body, origin, who)).await,
            Route::Blocks(target) => Box::pin(v2::blocks::answer(self, head, target)).await,
            Route::Search => Box::pin(super::search::answer(self, head, origin, who)).await,
            Route::Moved(path) => Ok(moved(head, origin, path)),
        }
    }

    /// True if web pages of other origins may read responses (CORS).
    fn shares(&self) -> bool {
        self.setup().headers.contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN)
    }

    async fn endpoint(
        &self,
        head: &Parts,
        (endpoint, image): (&Endpoint, Option<&Image>),
        body: &RequestBody,
        origin: &Origin<'_>,
        who: &Who,
    ) -> Result<Response<Body>, Error> {
        let caller = match ollama::ticket_holder(self, head, endpoint, who).await {
            Some(holder) => holder,
            None => self.caller(head, who).await,
        };
        let result = match &caller {
            Ok(caller) => v2::answer(self, head, (endpoint, image), body, caller, origin).await,
            Err(error) => Err((*error).into()),
        };
        let repository = endpoint.repository();
        let request = RefusedRequest { http_server: self, head, origin, caller: caller.as_ref().ok(), repository };
        match result {
            Err(error) if error::is_about_caller(&error) => {
                debug!("access denied: {}", error::with_causes(&error));
                let wanted = challenge::wanted(endpoint, head);
                Ok(challenge::respond(&error, &request, &wanted))
            }
            Err(error) if refusal::is_refusal(&error) => Ok(request.respond(&error)),
            result => result,
        }
    }

    /// A node that is out of service answers only probes, as in registry:2.
    fn unhealthy(&self, route: &Route) -> Option<Error> {
        let health = &self.setup().health;
        (health.is_out() && !matches!(route, Route::Probe(_))).then(|| Error::Unhealthy(health.kinds_out()))
    }
}

/// Redirect to another path, with the query of the request.
fn moved(head: &Parts, origin: &Origin<'_>, path: &str) -> Response<Body> {
    let query = head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    // A path, as in registry:2.
    let location = origin.path(path) + &query;
    let mut response = Response::new(Body::Empty);
    // After a 301, clients would repeat a `POST` as a `GET`.
    *response.status_mut() =
        if is_read(&head.method) { StatusCode::MOVED_PERMANENTLY } else { StatusCode::PERMANENT_REDIRECT };
    response.headers_mut().insert(header::LOCATION, headers::value(location));
    response
}

/// Response to a CORS preflight request. The CORS headers come from the configuration and are added to every response.
fn preflight(route: &Route) -> Response<Body> {
    let mut response = Response::new(Body::Empty);
    *response.status_mut() = StatusCode::NO_CONTENT;
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static(route.methods()));
    response
}

/// True for statuses whose responses have neither a body nor a length.
fn bodiless(status: StatusCode) -> bool {
    matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) || status.is_informational()
}
