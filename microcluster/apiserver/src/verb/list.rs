//! List requests. A long list is read in pages and streamed, all at one resource version.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use microcluster::MemoryReservation;
use microcluster::axum::body::{Body, Bytes};
use microcluster::axum::http::{HeaderMap, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::kind::crd::Column;
use crate::kind::selector::Selector;
use crate::kind::table_output;
use crate::store::objects::{Freshness, Key, Page, Query, Store, Stored};
use crate::verb::served_version::Served;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::request::{Accept, Encoding, Form, IncludeObject, ListParameters, Match, Parameters};
use crate::wire::response::{ApiResponse, ChunkEncoder, Content, takes_gzip};
use crate::wire::{memory, offload};

/// A token that continues a list. Clients do not look into it.
#[derive(Debug, Serialize, Deserialize)]
struct Continuation {
    /// The version of the list; 0 for the newest.
    version: u64,
    namespace: String,
    name: String,
}

/// How the items of a list are written.
#[derive(Clone, Debug)]
enum Items {
    Objects,
    Metadata(&'static str),
    Rows { meta: &'static str, columns: Vec<Column>, include: IncludeObject },
}

/// A list while it is sent.
struct Listing {
    store: Store,
    served: Served,
    namespace: Option<String>,
    selector: Selector,
    items: Items,
    /// The rest of the client's limit.
    limit: Option<usize>,
    chunks: ChunkEncoder,
    is_first: bool,
    /// For the page that waits until the client has read the previous one.
    memory: MemoryReservation,
}

/// Responds to a list.
pub(crate) async fn list(
    store: &Store,
    served: &Served,
    namespace: Option<String>,
    parameters: &Parameters,
    accept: Accept,
    headers: &HeaderMap,
) -> Result<ApiResponse> {
    let options = parameters.for_list()?;
    let items = items(served, accept.form, parameters)?;
    let selector = Selector::parse(&options.labels, &options.fields, &served.version().selectable)?;
    let (freshness, version, after) = start(&options)?;
    let mut listing = Listing {
        store: store.clone(),
        served: served.clone(),
        namespace,
        selector,
        items,
        limit: options.limit,
        chunks: ChunkEncoder::new(false),
        is_first: true,
        memory: MemoryReservation::new(),
    };
    let page = listing.page(freshness, version, after.clone()).await.map_err(|failure| match &after {
        // The client can continue with the newest objects.
        Some(key) if failure.code == StatusCode::GONE => ApiError::expired(Some(token(0, key))),
        _ => failure,
    })?;
    let warnings = served.deprecation().into_iter().collect();
    let is_whole = matches!(accept.encoding, Encoding::Yaml | Encoding::Protobuf { or_json: false });
    if listing.is_last(&page) || is_whole {
        let mut text = Vec::new();
        let mut page = Some(page);
        while let Some(current) = page {
            text.extend(listing.write(&current)?);
            MemoryReservation::working_memory(text.len())?;
            page = listing.after(&current).await?;
        }
        if accept.encoding != Encoding::Json {
            memory::reserve_for_json(&text)?;
        }
        return Ok(ApiResponse { status: StatusCode::OK, content: Content::Json(text), warnings });
    }
    let is_compressed = takes_gzip(headers);
    listing.chunks = ChunkEncoder::new(is_compressed);
    let chunks = futures_util::stream::try_unfold((listing, Some(page)), |(mut listing, page)| {
        // The stream continues after the request has its response.
        offload::spare(async move {
            let Some(page) = page else { return Ok::<_, ApiError>(None) };
            offload::announce(page.bytes()).await;
            let text = listing.write(&page)?;
            let is_last = listing.is_last(&page);
            let chunk: Bytes =
                listing.chunks.next(text, is_last).map_err(|error| ApiError::internal(error.to_string()))?;
            let next = listing.after(&page).await?;
            Ok(Some((chunk, (listing, next))))
        })
    });
    Ok(ApiResponse { warnings, ..ApiResponse::new(Content::Stream(Body::from_stream(chunks), is_compressed)) })
}

/// Where to begin, and at which version.
fn start(options: &ListParameters) -> Result<(Freshness, Option<u64>, Option<Key>)> {
    if let Some(token) = &options.continuation {
        let bytes = URL_SAFE_NO_PAD.decode(token).ok();
        let read: Option<Continuation> = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let read = read.filter(|token| i64::try_from(token.version).is_ok());
        let Continuation { version, namespace, name } =
            read.ok_or_else(|| ApiError::bad_request("the continue token is not valid for this server"))?;
        let after = Some(Key { namespace, name });
        return Ok(match version {
            0 => (Freshness::Newest, None, after),
            version => (Freshness::Version(version), Some(version), after),
        });
    }
    let is_exact = match options.version_match {
        Some(how) => how == Match::Exact,
        // Clients that page through an old version want exactly that one.
        None => options.limit.is_some(),
    };
    Ok(match options.version {
        None => (Freshness::Newest, None, None),
        Some(0) => (Freshness::Any, None, None),
        Some(version) => (Freshness::Version(version), is_exact.then_some(version), None),
    })
}

fn items(served: &Served, form: Form, parameters: &Parameters) -> Result<Items> {
    Ok(match form {
        Form::Object => Items::Objects,
        Form::Metadata(meta) => Items::Metadata(meta),
        Form::Table(meta) => Items::Rows { meta, columns: columns(served), include: parameters.include_object()? },
        Form::Groups(_) => return Err(ApiError::not_acceptable("application/json")),
    })
}

/// The columns of a kind in addition to the name.
pub(crate) fn columns(served: &Served) -> Vec<Column> {
    let declared = &served.version().columns;
    if declared.is_empty() { vec![table_output::age()] } else { declared.clone() }
}

fn token(version: u64, after: &Key) -> String {
    let token = Continuation { version, namespace: after.namespace.clone(), name: after.name.clone() };
    URL_SAFE_NO_PAD.encode(json!(token).to_string())
}

impl Listing {
    async fn page(&mut self, freshness: Freshness, version: Option<u64>, after: Option<Key>) -> Result<Page> {
        let query = Query::new(&self.served.kind.resource, self.namespace.clone(), &self.selector);
        let query = Query { after, version, limit: self.limit, ..query };
        let page = self.served.list(&self.store, freshness, query).await?;
        self.memory.shrink_to(0);
        self.memory.grow(page.bytes() + self.chunks.size())?;
        Ok(page)
    }

    /// Whether the response ends with the page.
    fn is_last(&self, page: &Page) -> bool {
        !page.has_more || self.limit.is_some_and(|limit| page.objects.len() >= limit)
    }

    /// The next page of the same response.
    async fn after(&mut self, page: &Page) -> Result<Option<Page>> {
        if self.is_last(page) {
            return Ok(None);
        }
        self.limit = self.limit.map(|limit| limit - page.objects.len());
        let after = page.objects.last().map(Stored::key);
        self.page(Freshness::Any, Some(page.version), after).await.map(Some)
    }

    /// The text of a page, with the beginning and the end of the list where they belong.
    fn write(&mut self, page: &Page) -> Result<Vec<u8>> {
        let mut text = Vec::new();
        if self.is_first {
            text.extend(self.beginning().into_bytes());
        }
        for object in &page.objects {
            if !std::mem::take(&mut self.is_first) {
                text.push(b',');
            }
            let item = match &self.items {
                Items::Objects => {
                    text.extend(self.served.text(object)?);
                    continue;
                }
                Items::Metadata(meta) => table_output::metadata_only(&self.served.show(object)?, meta),
                Items::Rows { meta, columns, include } => {
                    table_output::row(self.served.show(object)?, columns, *include, meta)
                }
            };
            // Writes to memory do not fail.
            serde_json::to_writer(&mut text, &item).map_err(|error| ApiError::internal(error.to_string()))?;
        }
        if self.is_last(page) {
            text.extend(format!("],\"metadata\":{}}}", Value::Object(self.metadata(page))).into_bytes());
        }
        Ok(text)
    }

    fn beginning(&self) -> String {
        match &self.items {
            Items::Objects => {
                let (kind, api_version) = (json!(self.served.kind.names.list), json!(self.served.api_version()));
                format!("{{\"kind\":{kind},\"apiVersion\":{api_version},\"items\":[")
            }
            Items::Metadata(meta) => {
                let kind = "PartialObjectMetadataList";
                format!("{{\"kind\":\"{kind}\",\"apiVersion\":\"meta.k8s.io/{meta}\",\"items\":[")
            }
            Items::Rows { meta, columns, .. } => {
                let header = table_output::header(columns);
                format!(
                    "{{\"kind\":\"Table\",\"apiVersion\":\"meta.k8s.io/{meta}\",\
                     \"columnDefinitions\":{header},\"rows\":["
                )
            }
        }
    }

    fn metadata(&self, page: &Page) -> Map<String, Value> {
        let mut metadata = Map::new();
        metadata.insert("resourceVersion".into(), page.version.to_string().into());
        match page.objects.last().filter(|_| page.has_more) {
            Some(last) => {
                metadata.insert("continue".into(), token(page.version, &last.key()).into());
                if let (true, Some(remaining)) = (self.selector.is_empty(), page.remaining) {
                    metadata.insert("remainingItemCount".into(), remaining.into());
                }
            }
            None if matches!(self.items, Items::Objects) => drop(metadata.insert("continue".into(), "".into())),
            None => {}
        }
        metadata
    }
}
