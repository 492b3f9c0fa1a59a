//! Authorization and audit rules for every RPC. Calls without a rule are rejected, so a new RPC must be added to this
//! table before it can be used.

use super::RequiredRole::{self, Admins, Anyone, LocalRoot, Nodes, Operators, RaftPeers, Viewers};
use Effect::{Audited, AuditedBeforeCall, Protocol, ReadOnly, Tunnel};

/// The effect of a call, which determines whether it is audited. The audit action is the method name in snake case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Does not modify state or disclose credentials.
    ReadOnly,
    /// Modifies state or discloses credentials. Recorded on completion.
    Audited,
    /// Recorded before it starts, because the node cannot report anything afterwards.
    AuditedBeforeCall,
    /// Carries Docker API requests. The node that serves them audits each one.
    Tunnel,
    /// Cluster protocol between daemons, such as heartbeats and replication. No user can call it.
    Protocol,
}

/// Service name, space-separated method names, required role and effect.
type Rule = (&'static str, &'static str, RequiredRole, Effect);

const RULES: &[Rule] = &[
    ("Control", READ_METHODS, Viewers, ReadOnly),
    ("Control", "SimulateChange ListBackups", Operators, ReadOnly),
    ("Control", DEPLOY_METHODS, Operators, Audited),
    ("Control", FOLLOW_METHODS, Operators, Audited),
    ("Control", ADMIN_METHODS, Admins, Audited),
    ("Control", "ListNotificationTargets", Admins, ReadOnly),
    ("Control", "ListCertificates", Viewers, ReadOnly),
    ("Control", "RenewRouteCertificate EnableAcme DisableAcme", Admins, Audited),
    ("Control", "SetDnsProvider RemoveDnsProvider", Admins, Audited),
    ("Control", "ListTrustKeys", Viewers, ReadOnly),
    ("Control", "CreateTrustKey UpdateTrustKey RemoveTrustKey", Admins, Audited),
    ("Control", "AddTrustRule RemoveTrustRule", Admins, Audited),
    ("Control", "TestTrustPolicy", Operators, ReadOnly),
    ("NodeTrust", "GetImageEvidence", Nodes, Protocol),
    ("Control", "GetTrustStatus", Viewers, ReadOnly),
    ("Control", "CreateRegistry CreateRegistryCache RemoveRegistryCache", Admins, Audited),
    ("Snapshots", "SaveSnapshot UploadSnapshot", Admins, Audited),
    ("Diagnostics", "DiagnoseNetworks", Viewers, ReadOnly),
    ("Watch", "Watch", Viewers, ReadOnly),
    ("Audit", "ListAuditEvents", Admins, ReadOnly),
    ("Audit", "ReportAuditEvents", Nodes, Protocol),
    ("Usage", "GetUsage", Viewers, ReadOnly),
    ("ScannerControl", "GetScannerStatus", Viewers, ReadOnly),
    ("ScannerControl", "UploadScannerFile SetupScanner RemoveScanner", Admins, Audited),
    ("ScannerControl", "ImportScanDatabase UpdateScanDatabase", Admins, Audited),
    ("ScannerControl", "CheckScanner ScanArchive", Nodes, Protocol),
    ("ScannerReplica", "ListScannerFiles FetchScannerFile", RaftPeers, Protocol),
    ("Images", "ScanImage", Operators, ReadOnly),
    ("Vulnerabilities", "ListVulnerabilities", Viewers, ReadOnly),
    ("Vulnerabilities", "GetScanVerdict", Nodes, Protocol),
    ("Vulnerabilities", "WatchScanFiles FetchScanFile", RaftPeers, Protocol),
    ("Logs", "SubscribeLogs", Viewers, ReadOnly),
    // The target node authorizes each engine request carried by this call.
    ("EngineProxy", "ConnectEngine", Viewers, Tunnel),
    ("EngineProxy", "FindTaskContainer", Viewers, ReadOnly),
    ("NodeCa", "GetRootCa", Anyone, ReadOnly),
    ("NodeCa", "IssueCertificate", Anyone, Audited),
    ("NodeCa", "RenewCertificate IssueApiCertificate", Nodes, Protocol),
    // The certificate has expired, so the request carries proof of identity instead.
    ("NodeRecovery", "RecoverCertificate", Anyone, Protocol),
    ("Dispatcher", DISPATCHER_METHODS, Nodes, Protocol),
    ("Attachments", "SyncAttachments", Nodes, Protocol),
    ("ImageAuthorization", "AuthorizeImage", Nodes, Protocol),
    ("NodeVolumes", "ReportVolumes ReleaseVolume FindReferences", Nodes, Protocol),
    ("VolumeData", "Transfer ReadBackups", Nodes, Protocol),
    ("Control", "ListRegistryImages", Viewers, ReadOnly),
    ("Control", "RemoveRegistryImage CollectRegistryGarbage", Admins, Audited),
    ("Control", "SetRetentionRule RemoveRetentionRule SetRetentionSchedule", Admins, Audited),
    ("RegistryStorage", "ListImages RemoveImage ExpireImages Sweep", Nodes, Protocol),
    ("LogBroker", "ListenSubscriptions PublishLogs", Nodes, Protocol),
    ("Raft", "Append Vote InstallSnapshot TransferLeader", RaftPeers, Protocol),
    // The joining node was just promoted, and this manager may not have applied that yet.
    ("RaftMembership", "Join", RaftPeers, Protocol),
    ("RaftMembership", "Leave", Admins, Audited),
    ("ManagerDiscovery", "Announce", Nodes, Protocol),
    ("Peer", "FindImage FetchBlob DiagnoseNode ProbeNetwork", Nodes, ReadOnly),
    ("Peer", "AwaitTrustPolicy ListTrustViolations", Nodes, ReadOnly),
    ("NodeEngine", "ConnectEngine", Viewers, Tunnel),
    ("NodeControl", "Info Diagnose", Viewers, ReadOnly),
    ("NodeControl", "ListSnapshots", Admins, ReadOnly),
    // These calls determine which cluster controls the node.
    ("NodeControl", "Init Join SetManagers Unlock", LocalRoot, Audited),
    ("NodeControl", "Leave PrepareShutdown", LocalRoot, AuditedBeforeCall),
    ("Images", "CheckRegistryAuth ResolveImage GetManifest", Operators, ReadOnly),
    ("Signatures", "VerifyImage GetAutoSigning", Operators, ReadOnly),
    ("Signatures", "SignImage", Admins, Audited),
    ("Images", "CopyImage CreateManifestList", Admins, Audited),
];

const READ_METHODS: &str = "\
    GetCluster ListNodes GetNode ListServices GetService ListTasks GetTask ExplainPlacement \
    GetCanary ListNetworks GetNetwork GetAddressUsage ListSecrets GetSecret ListConfigs GetConfig \
    ListStackQuotas ListStacks GetStack DiffStack ListRoutes ListVolumes";
/// RPCs that also require object-level authorization; see `control::operator`.
const DEPLOY_METHODS: &str = "\
    CreateService UpdateService RemoveService BatchUpdateServices ConnectTask DisconnectTask \
    CreateNetwork UpdateNetwork RemoveNetwork CreateSecret UpdateSecret \
    RemoveSecret CreateConfig UpdateConfig RemoveConfig ApplyStack RollbackStack RemoveStack \
    UploadStackFiles MoveVolume BackupVolume VerifyVolume RestoreVolume CancelVolumeOperation \
    PromoteService UpdateSecretData UpdateConfigData EnsureAgeKey \
    AbandonVolume RemoveVolume";
const FOLLOW_METHODS: &str =
    "FollowStack UnfollowStack SyncStack SuspendStack ResumeStack ReportStackSync";
const ADMIN_METHODS: &str = "\
    UpdateCluster GetUnlockKey GetRecoveryKey RotateRootCa CreateApiClient RemoveApiClient \
    CreateJoinToken RevokeJoinToken \
    CreateNotificationTarget RemoveNotificationTarget TestNotificationTarget \
    GetRegistry RemoveRegistry UpdateNode RemoveNode Rebalance SetStackQuota RemoveStackQuota \
    SetBackupTarget RemoveBackupTarget GetBackupRepository";
const DISPATCHER_METHODS: &str =
    "Session Heartbeat UpdateTaskStatus Assignments NetworksApplied AwaitDrained WakeService";

/// Returns the role required for `path` (`/swarm.v1.SERVICE/METHOD`), or `None` for an unknown RPC.
pub fn required_role(path: &str) -> Option<RequiredRole> {
    find_rule(path).map(|rule| rule.2)
}

/// Returns the effect of the RPC at `path`, or `None` for an unknown RPC.
pub fn effect(path: &str) -> Option<Effect> {
    find_rule(path).map(|rule| rule.3)
}

fn find_rule(path: &str) -> Option<&'static Rule> {
    let (service, method_name) = path.strip_prefix("/swarm.v1.")?.split_once('/')?;
    RULES
        .iter()
        .find(|rule| rule.0 == service && rule.1.split(' ').any(|method| method == method_name))
}
