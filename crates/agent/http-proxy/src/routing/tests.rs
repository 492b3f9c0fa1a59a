use super::*;

fn route(host: &str, path: &str) -> HttpRoute {
    HttpRoute { host: host.into(), path: path.into(), ..HttpRoute::default() }
}

fn with_match(path_match: PathMatch, route: HttpRoute) -> HttpRoute {
    HttpRoute { path_match: path_match.into(), ..route }
}

/// Returns a table whose targets are the indices of the routes.
fn table(routes: &[HttpRoute]) -> RouteTable<usize> {
    let mut table = RouteTable::default();
    for (index, route) in routes.iter().enumerate() {
        table.insert(route, index).unwrap();
    }
    table
}

fn find(table: &RouteTable<usize>, host: &str, path: &str) -> Result<usize, NoRoute> {
    let headers = &HeaderMap::new();
    table.find(Query { host, path, headers, schemes: [Scheme::Https; 2] }).copied()
}

#[test]
fn exact_path_precedes_longest_prefix() {
    let table = table(&[
        route("a", "/"),
        route("a", "/api/"),
        route("a", "/api/v1"),
        with_match(PathMatch::Exact, route("a", "/api")),
        with_match(PathMatch::StringPrefix, route("a", "/doc")),
    ]);
    let paths = ["/", "/apis", "/api/", "/api/v10", "/api/v1/x", "/api", "/docs", "/API"];
    assert_eq!(paths.map(|path| find(&table, "a", path).unwrap()), [0, 0, 1, 1, 2, 3, 4, 0]);
    assert_eq!(find(&table, "b", "/"), Err(NoRoute::NotFound));
}

#[test]
fn host_precedes_priority_and_priority_precedes_path() {
    let table = table(&[
        HttpRoute { priority: 9, ..route("", "/") },
        route("*.test", "/a/b/c"),
        route("a.test", "/a/b"),
        HttpRoute { priority: 1, ..route("a.test", "/a") },
    ]);
    assert_eq!(find(&table, "a.test", "/a/b/c"), Ok(3));
    assert_eq!(find(&table, "x.y.test", "/a/b/c"), Ok(1));
    assert_eq!(find(&table, "a.test", "/other"), Ok(0));
}

#[test]
fn headers_and_scheme_select_among_equal_paths() {
    let table = table(&[
        HttpRoute { scheme: RouteScheme::Http.into(), ..route("a", "/") },
        HttpRoute { scheme: RouteScheme::Https.into(), ..route("a", "/") },
        HttpRoute { headers: [("x-beta".into(), "1".into())].into(), ..route("a", "/") },
    ]);
    let find = |value, schemes| {
        let mut headers = HeaderMap::new();
        headers.insert("x-beta", HeaderValue::from_static(value));
        *table.find(Query { host: "a", path: "/", headers: &headers, schemes }).unwrap()
    };
    assert_eq!(find("0", [Scheme::Http; 2]), 0);
    assert_eq!(find("0", [Scheme::Https; 2]), 1);
    assert_eq!(find("0", [Scheme::Http, Scheme::Https]), 1);
    assert_eq!(find("1", [Scheme::Http; 2]), 2);
}

#[test]
fn path_that_a_server_could_assign_to_another_route_is_rejected() {
    let table =
        table(&[route("a", "/"), route("a", "/admin"), route("a", "/@é"), route("a", "/x%2Fy")]);
    for path in ["/admin%2Fx", "/admin;x", "/;/admin", "/%2Fadmin", "/admin%5Cx", "/admin%3B"] {
        assert_eq!(find(&table, "a", path), Err(NoRoute::AmbiguousPath), "{path}");
    }
    let paths = ["/a%2Fadmin", "/admin/a%2Fb;c", "/%40%C3%A9", "/x%2Fy"];
    assert_eq!(paths.map(|path| find(&table, "a", path).unwrap()), [0, 1, 2, 3]);
}

#[test]
fn most_specific_host_decides_on_passthrough() {
    let passthrough =
        |host| HttpRoute { protocol: BackendProtocol::TlsPassthrough.into(), ..route(host, "/") };
    let http_only = HttpRoute { scheme: RouteScheme::Http.into(), ..route("b.test", "/") };
    let table = table(&[passthrough("*.test"), route("a.test", "/"), http_only]);
    let targets = ["a.test", "b.test", "c.test", "other"].map(|name| table.find_passthrough(name));
    assert_eq!(targets, [None, Some(&0), Some(&0), None]);
    assert_eq!(find(&table, "c.test", "/"), Err(NoRoute::NotFound));
}

#[test]
fn finds_each_of_many_routes() {
    let name = |index: usize| (format!("h{}", index % 50), format!("/p{index}"));
    let routes: Vec<_> = (0..5000).map(name).map(|(host, path)| route(&host, &path)).collect();
    let table = table(&routes);
    for (index, route) in routes.iter().enumerate() {
        assert_eq!(find(&table, &route.host, &format!("{}/x", route.path)), Ok(index));
    }
}
