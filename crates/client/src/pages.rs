//! Joins the pages of a list, which the managers send in responses of about 1 MiB. The result shows
//! one version of the cluster state.
//!
//! [`call!`](crate::call!) does this for the lists of tasks, services, nodes, networks, secrets,
//! configs, volumes and stacks. Each page is a separate call, with its own timeout and retries.

use swarm_api::PageInfo;
use swarm_rpc::{
    ListConfigsRequest, ListConfigsResponse, ListNetworksRequest, ListNetworksResponse,
    ListNodesRequest, ListNodesResponse, ListSecretsRequest, ListSecretsResponse,
    ListServicesRequest, ListServicesResponse, ListStacksRequest, ListStacksResponse,
    ListTasksRequest, ListTasksResponse, ListVolumesRequest, ListVolumesResponse,
};
use tonic::Status;

/// Number of times that a list may start over, which a leader change or a slow connection causes.
const MAX_RESTARTS: u32 = 3;

/// The request for a paginated list.
pub trait ListRequest: Clone {
    /// A page, or several that were joined.
    type Response: Default;

    /// Selects the page.
    fn set_cursor(&mut self, cursor: String);
    /// Removes the position from a page and returns it.
    fn take_info(page: &mut Self::Response) -> Option<PageInfo>;
    /// Moves the contents of `page` to the end of `list`.
    fn append(list: &mut Self::Response, page: Self::Response);
}

macro_rules! list_requests {
    ($($request:ident -> $response:ident { $($field:ident),+ })*) => {$(
        impl ListRequest for $request {
            type Response = $response;

            fn set_cursor(&mut self, cursor: String) {
                self.cursor = Some(cursor);
            }

            fn take_info(page: &mut $response) -> Option<PageInfo> {
                page.page.take()
            }

            fn append(list: &mut $response, page: $response) {
                // The pattern names every field, so that a new one cannot be dropped silently.
                let $response { $($field,)+ page: _ } = page;
                $(list.$field.extend($field);)+
            }
        }
    )*};
}

list_requests! {
    ListConfigsRequest -> ListConfigsResponse { configs }
    ListNetworksRequest -> ListNetworksResponse { networks }
    ListNodesRequest -> ListNodesResponse { nodes }
    ListSecretsRequest -> ListSecretsResponse { secrets }
    ListServicesRequest -> ListServicesResponse { services, counts, statuses }
    ListStacksRequest -> ListStacksResponse { stacks }
    ListTasksRequest -> ListTasksResponse { tasks }
    ListVolumesRequest -> ListVolumesResponse { volumes }
}

/// The pages of one list that have been received so far. Performs no I/O.
pub struct Pages<R: ListRequest> {
    request: R,
    list: R::Response,
    restarts: u32,
}

impl<R: ListRequest> Pages<R> {
    /// Starts at the first page of `request`.
    pub fn new(mut request: R) -> Self {
        request.set_cursor(String::new());
        Self { request, list: R::Response::default(), restarts: 0 }
    }

    /// Returns the request for the next page. Fails if the list has started over too often.
    pub fn next_request(&self) -> Result<R, Status> {
        if self.restarts > MAX_RESTARTS {
            return Err(Status::aborted(
                "failed to read the list before the managers discarded its version: try again, or \
                 use a filter to shorten it",
            ));
        }
        Ok(self.request.clone())
    }

    /// Adds the response to [`Self::next_request`]. Returns the whole list after its last page.
    pub fn push(&mut self, mut page: R::Response) -> Option<R::Response> {
        let PageInfo { next_cursor, restarted } = R::take_info(&mut page).unwrap_or_default();
        if restarted {
            self.restarts += 1;
            self.list = R::Response::default();
        }
        R::append(&mut self.list, page);

        if next_cursor.is_empty() {
            return Some(std::mem::take(&mut self.list));
        }
        self.request.set_cursor(next_cursor);
        None
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::Task;

    use super::*;

    fn page(id: &str, next_cursor: &str, restarted: bool) -> ListTasksResponse {
        let tasks = vec![Task { id: id.into(), ..Task::default() }];
        let page = Some(PageInfo { next_cursor: next_cursor.into(), restarted });
        ListTasksResponse { tasks, page }
    }

    #[test]
    fn restart_discards_the_earlier_pages() {
        let mut pages = Pages::new(ListTasksRequest::default());
        assert_eq!(pages.next_request().unwrap().cursor.as_deref(), Some(""));
        assert_eq!(pages.push(page("old", "1/old", false)), None);
        assert_eq!(pages.push(page("a", "2/a", true)), None);
        assert_eq!(pages.next_request().unwrap().cursor.as_deref(), Some("2/a"));

        let list = pages.push(page("b", "", false)).unwrap();
        assert!(list.tasks.iter().map(|task| task.id.as_str()).eq(["a", "b"]));
    }

    #[test]
    fn list_that_keeps_restarting_fails() {
        let mut pages = Pages::new(ListTasksRequest::default());
        for _ in 0..=MAX_RESTARTS {
            pages.next_request().unwrap();
            assert_eq!(pages.push(page("a", "1/a", true)), None);
        }
        assert!(pages.next_request().is_err());
    }
}
