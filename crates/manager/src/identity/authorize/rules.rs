//! Who each call is for. Calls that are not in this table are refused, so a new one needs a row before anybody can use it.

use super::Audience;

/// A service, some of its calls, and who they are for.
type Rule = (&'static str, &'static str, Audience);

const RULES: &[Rule] = &[
    ("Control", LOOKING, Audience::Viewers),
    ("Control", DEPLOYING, Audience::Operators),
    ("Control", RULING, Audience::Admins),
    ("Snapshots", "SaveSnapshot", Audience::Admins),
    ("Examination", "ExamineNetworks", Audience::Viewers),
    ("Watch", "Watch", Audience::Viewers),
    ("Audit", "ListDeeds", Audience::Admins),
    ("Audit", "ReportDeeds", Audience::Nodes),
    ("Usage", "GetUsage", Audience::Viewers),
    ("Logs", "SubscribeLogs", Audience::Viewers),
    // What a client may do there is for the node to see: the call carries requests to its engine.
    ("Engines", "ConnectEngine FindTaskContainer", Audience::Viewers),
    ("NodeCa", "GetRootCa IssueCertificate", Audience::Anyone),
    ("NodeCa", "RenewCertificate IssueApiCertificate", Audience::Nodes),
    // The certificate has expired: the request itself proves who sends it.
    ("NodeRecovery", "RecoverCertificate", Audience::Anyone),
    ("Dispatcher", DISPATCHER, Audience::Nodes),
    ("Guests", "HostGuests", Audience::Nodes),
    ("LogBroker", "ListenSubscriptions PublishLogs", Audience::Nodes),
    ("Raft", "Append Vote InstallSnapshot TransferLeader", Audience::Peers),
    // The joiner has just been promoted, which this manager may not have heard yet.
    ("RaftMembership", "Join", Audience::Peers),
    ("RaftMembership", "Leave", Audience::Admins),
    ("Whereabouts", "Announce", Audience::Nodes),
    ("Peer", "FindImage FetchBlob DiagnoseNode FindNetwork", Audience::Nodes),
    ("NodeEngine", "ConnectEngine", Audience::Viewers),
    ("NodeControl", "Info Diagnose", Audience::Viewers),
    ("NodeControl", "ListSnapshots", Audience::Admins),
    // They decide whose the node is.
    ("NodeControl", "Init Join Leave SetManagers Unlock", Audience::Host),
    ("Images", "CheckRegistryAuth ResolveImage GetManifest", Audience::Operators),
    ("Images", "JoinImages", Audience::Admins),
    ("Volumes", "ListVolumes", Audience::Viewers),
    ("Volumes", "CreateVolume RemoveVolume", Audience::Admins),
];

const LOOKING: &str = "\
    GetCluster ListNodes GetNode ListServices GetService ListTasks GetTask ExplainPlacement \
    ListNetworks GetNetwork GetAddressUsage ListSecrets GetSecret ListConfigs GetConfig \
    ListStackQuotas";
/// What these may change is only known with the objects: see `control::operator`.
const DEPLOYING: &str = "\
    CreateService UpdateService RemoveService ChangeServices ConnectTask DisconnectTask \
    SimulateChange CreateNetwork UpdateNetwork RemoveNetwork CreateSecret UpdateSecret \
    RemoveSecret CreateConfig UpdateConfig RemoveConfig";
const RULING: &str = "\
    UpdateCluster GetUnlockKey GetRecoveryKey RotateRootCa CreateApiClient RemoveApiClient \
    GetRegistry SetRegistry UpdateNode RemoveNode Rebalance SetStackQuota RemoveStackQuota";
const DISPATCHER: &str =
    "Session Heartbeat UpdateTaskStatus Assignments NetworksApplied AwaitDrained";

/// Who the call at `path` (`/swarm.v1.SERVICE/METHOD`) is for; `None` if there is no such call.
pub fn audience(path: &str) -> Option<Audience> {
    let (service, call) = path.strip_prefix("/swarm.v1.")?.split_once('/')?;
    let applies = |rule: &&Rule| rule.0 == service && rule.1.split(' ').any(|known| known == call);
    RULES.iter().find(applies).map(|rule| rule.2)
}
