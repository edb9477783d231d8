//! Plans a script as if the earlier scripts of its deployment had been deployed.

use weir_proto::pb::client::v1 as pb;
use weir_sql::Planned;
use weir_types::Result;
use weir_types::materialized::MaterializedTable;

use crate::access::AccessScope;
use crate::planning::Planner;

/// Plans a request's script after its earlier scripts, all with the caller's rights.
pub(super) async fn plan(planner: &Planner, request: &pb::SubmitRequest, reach: &AccessScope) -> Result<Planned> {
    let mut planner = planner.clone();
    for pb::EarlierScript { name, sql, options } in request.earlier_scripts.iter().cloned() {
        let earlier = pb::SubmitRequest {
            name: Some(name.clone()),
            sql,
            options,
            owner: request.owner.clone(),
            namespace: request.namespace.clone(),
            ..Default::default()
        };
        let graph = if earlier.sql.is_empty() { None } else { Box::pin(planner.plan(&earlier, reach)).await?.graph };
        planner.assume_tables(name, graph.iter().flat_map(MaterializedTable::all).collect());
    }
    Box::pin(planner.plan(request, reach)).await
}
