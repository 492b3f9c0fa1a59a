//! Passes, and their exchange for the tickets of sites.

use swarm_api::time::UnixTime;
use swarm_api::{Service, ServiceSpec, SiteTicket};
use swarm_site_ticket::Signer;

use super::single_sign_on::{add_provider, with_code};
use super::*;
use crate::sign_in::site::{TicketError, TicketRequest, ticket_url};

async fn add_routes(service: &SignInService) {
    let routes = [
        "team.test,sign-in=true",
        "*.staff.test,sign-in-group=staff",
        "guest.test,sign-in-user=ann",
        "open.test",
    ];
    let routes = routes.map(|text| swarm_spec::route::parse(text).unwrap()).into();
    let spec = Some(ServiceSpec { routes, ..crate::testing::spec("web") });
    let web = Service { id: "web".into(), spec, ..Service::default() };
    service.context.store.transact(UnixTime::EPOCH, |tx| tx.create(web.clone())).await.unwrap();
}

/// Returns the signed ticket for a site.
fn open(service: &SignInService, pass: &str, site: &str) -> Result<String, TicketError> {
    let request = TicketRequest { pass, site, challenge: "c", state: "s&" };
    let url = ticket_url(&service.context.store.view(), &request, service.context.clock.now())?;

    let (start, rest) = url.split_once("/.swarm/sign-in?ticket=").unwrap();
    assert_eq!(start, format!("https://{site}"));
    Ok(rest.strip_suffix("&state=s%26").unwrap().to_owned())
}

fn read(service: &SignInService, signed: &str) -> SiteTicket {
    let signer = Signer::of(&stored(service)).unwrap();
    swarm_site_ticket::verify(signer.public_key(), signed.as_bytes()).unwrap()
}

#[tokio::test]
async fn member_of_a_group_opens_its_site_without_a_role_until_the_revocation() {
    let service = service().await;
    let provider = add_provider(&service, &[]).await;
    let mut groups: Vec<String> = (0..5000).map(|index| format!("other-{index}")).collect();
    groups.push("staff".into());
    provider.behavior.lock().user_info = json!({"sub": "42", "groups": groups});
    respond(&service, with_code()).await.unwrap_err();

    add_routes(&service).await;
    let audit = ObjectName::default();
    let mut request = Request::new(with_code());
    request.extensions_mut().insert(audit.clone());
    let response = service.sign_in(request).await.unwrap().into_inner();
    assert_eq!(audit.user(), Some("corp:42"));
    assert!(response.client.is_none());
    assert_eq!(clients(&service).len(), 1, "only the provider should be stored");

    let pass = &response.site_pass;
    assert!(pass.len() < 16 << 10);
    let ticket = read(&service, &open(&service, pass, "a.staff.test").unwrap());
    assert_eq!([ticket.authority, ticket.challenge, ticket.name], ["a.staff.test", "c", "corp:42"]);
    assert_eq!(ticket.groups, ["staff"]);
    assert!(matches!(open(&service, pass, "team.test"), Err(TicketError::NotAdmitted { .. })));

    remove(&service, "corp:42").await;
    assert_eq!(open(&service, pass, "a.staff.test"), Err(TicketError::NotSignedIn));
}

#[tokio::test]
async fn ticket_goes_only_to_a_site_and_is_no_pass() {
    let mut service = service().await;
    add_routes(&service).await;
    let link = invite(&service).await;
    let pass = respond(&service, with_link(&link, PASSWORD)).await.unwrap().site_pass;

    for site in [
        "open.test",
        "evil.test",
        "team.test:9443",
        "team.test@evil.test",
        "evil.test@team.test",
        "evil.test/.staff.test",
        "evil.test#.staff.test",
        "team.test/x?",
    ] {
        assert_eq!(open(&service, &pass, site), Err(TicketError::UnknownSite), "{site}");
    }

    let ticket = open(&service, &pass, "team.test").unwrap();
    assert_eq!(open(&service, &ticket, "guest.test"), Err(TicketError::NotSignedIn));

    let later = service.context.clock.system_time() + Duration::from_secs(12 * 3600);
    service.context.clock = Clock::new(move || later);
    assert_eq!(open(&service, &pass, "team.test"), Err(TicketError::NotSignedIn));
}

#[tokio::test]
async fn visitor_opens_only_the_sites_that_name_the_visitor_until_a_reset() {
    let service = service().await;
    add_routes(&service).await;
    let request = InviteUserRequest { name: "ann".into(), visitor: true, ..Default::default() };
    let admin = InviteUserRequest { role: ClientRole::Admin.into(), ..request.clone() };
    user::invite(&service.context, admin).await.unwrap_err();

    let link = user::invite(&service.context, request).await.unwrap().link;
    let pass = respond(&service, with_link(&link, PASSWORD)).await.unwrap().site_pass;
    open(&service, &pass, "guest.test").unwrap();
    assert!(matches!(open(&service, &pass, "team.test"), Err(TicketError::NotAdmitted { .. })));

    user::reset(&service.context, ResetUserRequest { name: "ann".into() }).await.unwrap();
    assert_eq!(open(&service, &pass, "guest.test"), Err(TicketError::NotSignedIn));
}
