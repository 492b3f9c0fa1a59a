//! Maps the RPCs of the `Catalog` service to their handlers.

use swarm_control::ControlContext;

use crate::cache::CatalogCache;
use crate::{list, render};

pub(crate) struct CatalogService {
    pub context: ControlContext,
    pub cache: CatalogCache,
}

swarm_control::control_service! {
    impl catalog_server::Catalog for CatalogService;

    list_templates(ListTemplatesRequest) -> ListTemplatesResponse = list::list(cache);
    get_template(GetTemplateRequest) -> GetTemplateResponse = render::render(cache);
    get_template_logo(GetTemplateLogoRequest) -> GetTemplateLogoResponse = list::logo(cache);
}
