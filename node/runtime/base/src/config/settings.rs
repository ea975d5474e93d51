//! The one table of settings. Flags, environment names, file keys and help are all derived from it.

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

/// Whether the nodes of a cluster need the same value of a setting. A difference never keeps a node from starting, so that every setting can
/// be changed node by node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Agreement {
    /// A difference opens a hole in access control, or makes data depend on which node acts. It degrades the cluster.
    Must,
    /// A difference makes the behavior depend on which node acts. The status has a note.
    Should,
    /// The setting describes one node.
    May,
}

impl Agreement {
    /// The name in the status, in metrics and in the manual.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Must => "must",
            Self::Should => "should",
            Self::May => "may",
        }
    }
}

/// One setting: where it can be given and what it is by default.
#[derive(Debug, PartialEq, Eq)]
pub struct Setting {
    /// `section.name`, the path in the file. Upper-cased and joined by `__` it is the environment name.
    pub key: &'static str,
    /// Flag without the two dashes.
    pub flag: &'static str,
    /// What stands for the value in help.
    pub value_name: &'static str,
    /// Value when no layer gives one; empty when it is computed or there is none.
    pub default: &'static str,
    /// What the setting does, with its unit.
    pub help: &'static str,
    /// Whether all nodes of a cluster need the same value.
    pub agreement: Agreement,
}

impl Setting {
    /// Section of the file, the part of the key before the dot.
    pub fn section(&self) -> &'static str {
        self.key.split_once('.').map_or(self.key, |(section, _)| section)
    }

    /// Name of the environment variable: `FLOTILLA_SECTION__NAME`.
    pub fn env_name(&self) -> String {
        format!("{ENV_PREFIX}{}", self.key.replace('.', "__").to_uppercase())
    }

    fn is_switch(&self) -> bool {
        self.value_name == "BOOL"
    }

    fn is_list(&self) -> bool {
        self.value_name == "A,B,C"
    }
}

/// What every environment variable of ours begins with.
pub const ENV_PREFIX: &str = "FLOTILLA_";

/// Declares the settings, each with its [`Agreement`] first. A row after `@both_stores` declares one in the section `backup` and one in `cold`.
macro_rules! settings {
    (
        $($before:ident = $agreement:ident, $($of_before:literal),+;)*
        @both_stores $($backup:ident, $cold:ident = $of_both:ident, $key:literal, $flag:literal, $($shared:literal),+;)*
        @end $($after:tt)*
    ) => {
        declare! {
            $($before = $agreement, $($of_before),+;)*
            $($backup = $of_both, concat!("backup.", $key), concat!("backup.", $flag), $($shared),+;)*
            $($cold = $of_both, concat!("cold.", $key), concat!("cold.", $flag), $($shared),+;)*
            $($after)*
        }
    };
}

macro_rules! declare {
    ($($name:ident = $agreement:ident, $key:expr, $flag:expr, $value:literal, $default:literal, $help:literal;)*) => {
        $(
            #[doc = concat!("The setting `", $key, "`.")]
            pub static $name: Setting =
                Setting { key: $key, flag: $flag, value_name: $value, default: $default, help: $help, agreement: Agreement::$agreement };
        )*

        /// Every setting, in the order of help and of `--config.check`.
        pub static SETTINGS: &[&Setting] = &[$(&$name),*];
    };
}

settings! {
    NODE_DATA = May, "node.data", "data", "DIR", "data", "Data directory of this node.";
    NODE_NAME = May, "node.name", "node-name", "NAME", "", "Name of this node in metrics, logs and cluster status. Default: the host name.";
    NODE_ZONE = May, "node.zone", "zone", "ZONE", "", "Failure zone of this node. The replicas of a shard are spread over zones.";
    WEB_LISTEN_ADDRESS = May, "web.listen_address", "web.listen-address", "HOST:PORT", ":9480", "Address of the HTTP listener, which serves the API, health checks and /metrics. Without a host, it listens on all IPv4 and IPv6 interfaces.";
    WEB_CORS_ORIGIN = Should, "web.cors_origin", "web.cors.origin", "REGEX", "", "Regular expression for the origins that may call all routes from a browser. It must match the whole origin. The value `read-only` allows any origin to call the read API only. Default: `read-only` with access control, otherwise none.";
    WEB_ALLOWED_HOSTS = May, "web.allowed_hosts", "web.allowed-hosts", "A,B,C", "", "Further host names under which browsers may reach a node without access control, or `*` for any. IP addresses and the node's own names always work.";
    WEB_EXTERNAL_URL = May, "web.external_url", "web.external-url", "URL", "", "Base URL of the cluster in API responses and in the links of alerts. Default: the host of each request; in links, the listen address, with the advertised host in place of a wildcard.";
    WEB_SHUTDOWN_DELAY = May, "web.shutdown_delay", "web.shutdown-delay", "DURATION", "0s", "How long a node that is told to stop reports that it is not ready, but goes on serving. Set it above the time that the load balancer needs to notice.";
    WEB_TLS = Should, "web.tls", "web.tls", "MODE", "off", "HTTPS mode: off, optional (HTTP and HTTPS on the same port) or required.";
    WEB_TLS_CERT_FILE = May, "web.tls_cert_file", "web.tls-cert-file", "PATH", "", "PEM file with the HTTPS certificate and its intermediates. TLS files are reloaded when they change.";
    WEB_TLS_KEY_FILE = May, "web.tls_key_file", "web.tls-key-file", "PATH", "", "PEM file with the private key of the HTTPS certificate.";
    WEB_TLS_CLIENT_AUTH = Should, "web.tls_client_auth", "web.tls-client-auth", "MODE", "off", "Client certificate mode: off, optional (verified if presented) or required.";
    WEB_TLS_CLIENT_CA_FILE = May, "web.tls_client_ca_file", "web.tls-client-ca-file", "PATH", "", "PEM file with the CAs that verify client certificates.";
    WEB_ENABLE_ADMIN_API = Should, "web.enable_admin_api", "web.enable-admin-api", "BOOL", "false", "Enable delete_series and clean_tombstones under /api/v1/admin/tsdb.";
    RPC_LISTEN_ADDRESS = May, "rpc.listen_address", "rpc.listen-address", "HOST:PORT", "127.0.0.1:9481", "Address of the listener for connections from other nodes.";
    RPC_ADVERTISE_ADDRESS = May, "rpc.advertise_address", "rpc.advertise-address", "HOST:PORT", "", "Address at which other nodes reach this one. Default: --rpc.listen-address, unless that is a wildcard.";
    RPC_TLS = Should, "rpc.tls", "rpc.tls", "MODE", "off", "Mutual TLS between nodes: off, optional (accepts both and prefers TLS; for migration only) or required.";
    RPC_TLS_CERT_FILE = May, "rpc.tls_cert_file", "rpc.tls-cert-file", "PATH", "", "PEM file with the node certificate, created by `flotilla ctl certs node`.";
    RPC_TLS_KEY_FILE = May, "rpc.tls_key_file", "rpc.tls-key-file", "PATH", "", "PEM file with the private key of the node certificate.";
    RPC_TLS_CA_FILE = May, "rpc.tls_ca_file", "rpc.tls-ca-file", "PATH", "", "PEM file with the CAs that verify other nodes.";
    RPC_TRUSTED_NETWORK = May, "rpc.trusted_network", "rpc.trusted-network", "BOOL", "false", "Declare that only nodes can reach the RPC port. With access control, a node needs this or --rpc.tls=required, unless the port is on a loopback address.";
    AUTH_ENABLED = Must, "auth.enabled", "auth", "BOOL", "", "Access control: on or off. Default: on with a root key, otherwise off on a loopback address. On other addresses, this or a root key is required.";
    AUTH_ROOT_ACCESS_KEY = Must, "auth.root_access_key", "root-access-key", "KEY", "", "Access key ID of the root user. Must be the same on all nodes.";
    AUTH_ROOT_ACCESS_KEY_FILE = May, "auth.root_access_key_file", "root-access-key-file", "PATH", "", "File with the root user's access key ID.";
    AUTH_ROOT_SECRET_KEY = Must, "auth.root_secret_key", "root-secret-key", "SECRET", "", "Secret of the root user. Prefer a file or the environment, because other processes can read flags.";
    AUTH_ROOT_SECRET_KEY_FILE = May, "auth.root_secret_key_file", "root-secret-key-file", "PATH", "", "File with the root user's secret.";
    AUTH_ROOT_MAY_WRITE = Should, "auth.root_may_write", "root-may-write", "BOOL", "false", "Allow the root user to write samples.";
    AUTH_METRICS_TOKEN_FILE = May, "auth.metrics_token_file", "auth.metrics-token-file", "PATH", "", "File with a bearer token that allows nothing but to see each workspace in /metrics. Unlike the credentials of users, it works without a majority.";
    AUDIT_RETENTION = Should, "audit.retention", "audit.retention", "DURATION", "90d", "How long the audit log keeps records. The longest value among the nodes applies.";
    AUTH_OIDC_ISSUER = Should, "auth.oidc_issuer", "auth.oidc-issuer", "A,B,C", "", "Comma-separated URLs of trusted OpenID Connect issuers, exactly as they appear in tokens.";
    AUTH_OIDC_AUDIENCE = Should, "auth.oidc_audience", "auth.oidc-audience", "A,B,C", "sts.amazonaws.com", "Comma-separated accepted audiences. A token must have at least one of them.";
    AUTH_OIDC_JWKS_FILE = May, "auth.oidc_jwks_file", "auth.oidc-jwks-file", "A,B,C", "", "JSON Web Key Set of an issuer, as PATH or ISSUER=PATH. Reloaded when it changes.";
    AUTH_OIDC_FETCH = May, "auth.oidc_fetch", "auth.oidc-fetch", "BOOL", "false", "Fetch the public keys of issuers that have no key file.";
    AUTH_OIDC_CA_FILE = May, "auth.oidc_ca_file", "auth.oidc-ca-file", "A,B,C", "", "PEM file with the CAs that verify an issuer, as PATH or ISSUER=PATH. Default: the system's CAs.";
    AUTH_OIDC_TOKEN_FILE = May, "auth.oidc_token_file", "auth.oidc-token-file", "A,B,C", "", "File with a bearer token for fetching an issuer's keys, as PATH or ISSUER=PATH.";
    AUTH_OIDC_GROUPS_CLAIM = Should, "auth.oidc_groups_claim", "auth.oidc-groups-claim", "NAME", "groups", "Token claim that the condition key ISSUER:groups tests. Dots select a nested claim.";
    AUTH_SSO_ISSUER = Should, "auth.sso_issuer", "auth.sso-issuer", "URL", "", "OpenID Connect issuer for single sign-on to the web UI, exactly as it appears in tokens.";
    AUTH_SSO_CLIENT_ID = Should, "auth.sso_client_id", "auth.sso-client-id", "ID", "", "Client ID for single sign-on.";
    AUTH_SSO_CLIENT_SECRET = May, "auth.sso_client_secret", "auth.sso-client-secret", "SECRET", "", "Client secret for single sign-on, if the provider requires one. Prefer a file or the environment, because other processes can read flags.";
    AUTH_SSO_CLIENT_SECRET_FILE = May, "auth.sso_client_secret_file", "auth.sso-client-secret-file", "PATH", "", "File with the client secret for single sign-on.";
    AUTH_SSO_CLIENT_AUTH = May, "auth.sso_client_auth", "auth.sso-client-auth", "METHOD", "auto", "How the client secret is sent: client_secret_basic, client_secret_post, or auto for the first of these that the provider offers.";
    AUTH_SSO_SCOPES = Should, "auth.sso_scopes", "auth.sso-scopes", "A,B,C", "email,profile", "Comma-separated scopes that single sign-on requests in addition to openid.";
    AUTH_SESSION_DURATION = Should, "auth.session_duration", "auth.session-duration", "DURATION", "12h", "How long a session of the web UI lasts. The maximum session duration of a role also applies.";
    AUTH_MAX_STALENESS = Should, "auth.max_staleness", "auth.max-staleness", "DURATION", "1m", "How long a node that cannot learn of revocations still serves users other than root. 0 removes the limit.";
    AUTH_READ_GRACE = Should, "auth.read_grace", "auth.read-grace", "DURATION", "0s", "Time after --auth.max-staleness during which the credentials that the node knows may still read. This includes credentials that were revoked meanwhile.";
    AWS_REGION = Must, "aws.region", "aws.region", "REGION", "us-east-1", "Region in ARNs. Must be the same on all nodes.";
    AWS_ACCOUNT_ID = Must, "aws.account_id", "aws.account-id", "DIGITS", "000000000000", "Twelve-digit account ID in ARNs. Must be the same on all nodes.";
    AWS_CREDENTIALS = May, "aws.credentials", "aws.credentials", "SOURCE", "", "Source of the node's own credentials for S3, KMS, SNS and EC2 discovery: keys, profile, web-identity, pod-identity or instance-role. No other source is tried. Default: none.";
    AWS_ACCESS_KEY = May, "aws.access_key", "aws.access-key", "KEY", "", "Access key ID for the source `keys`.";
    AWS_SECRET_KEY = May, "aws.secret_key", "aws.secret-key", "SECRET", "", "Secret key for the source `keys`. Prefer the environment, because other processes can read flags.";
    AWS_CREDENTIALS_FILE = May, "aws.credentials_file", "aws.credentials-file", "PATH", "", "AWS credentials file for the source `profile`. Read for every request.";
    AWS_PROFILE = May, "aws.profile", "aws.profile", "NAME", "default", "Profile in the credentials file.";
    AWS_WEB_IDENTITY_TOKEN_FILE = May, "aws.web_identity_token_file", "aws.web-identity-token-file", "PATH", "", "File with the token for the source `web-identity`. Read for every refresh.";
    AWS_ROLE_ARN = May, "aws.role_arn", "aws.role-arn", "ARN", "", "Role to assume with the web identity token.";
    AWS_STS_ENDPOINT = May, "aws.sts_endpoint", "aws.sts-endpoint", "URL", "", "URL of STS for the source `web-identity` and for EC2 discovery. Default: the AWS endpoint of --aws.region, or of the region to discover.";
    AWS_POD_IDENTITY_ENDPOINT = May, "aws.pod_identity_endpoint", "aws.pod-identity-endpoint", "URL", "http://169.254.170.23/v1/credentials", "URL of the EKS Pod Identity agent for the source `pod-identity`.";
    AWS_POD_IDENTITY_TOKEN_FILE = May, "aws.pod_identity_token_file", "aws.pod-identity-token-file", "PATH", "/var/run/secrets/pods.eks.amazonaws.com/serviceaccount/eks-pod-identity-token", "File with the token for the source `pod-identity`. Read for every refresh.";
    SNS_ALLOW = Should, "sns.allow", "sns.allow", "A,B,C", "", "SNS topics to which workspaces may publish with the node's credentials, as WORKSPACE_ID=TOPIC_ARN. The ID may be `*`, and the ARN may end in `*`. Should be the same on all nodes. Default: none.";
    SNS_ENDPOINT = May, "sns.endpoint", "sns.endpoint", "URL", "", "URL of SNS for requests with the node's credentials. Default: the AWS endpoint of the topic's region.";
    CLUSTER_NAME = Should, "cluster.name", "cluster.name", "NAME", "flotilla", "Cluster name: lowercase letters, digits and .-_ only. An empty node joins only nodes with the same name, and node certificates contain it.";
    CLUSTER_INITIAL_NODES = May, "cluster.initial_nodes", "initial-nodes", "A,B,C", "", "Comma-separated RPC addresses of the initial members, the same on each of them. To join a cluster, list any of its nodes.";
    CLUSTER_BOOTSTRAP = May, "cluster.bootstrap", "bootstrap", "BOOL", "false", "Create a single-node cluster if the data directory is empty.";
    CLUSTER_REPLACE_AFTER = Should, "cluster.replace_after", "cluster.replace-after", "DURATION", "10m", "Time after which the replicas of an unreachable node are rebuilt on other nodes. 0 disables replacement.";
    CLUSTER_TRANSFER_RATE = May, "cluster.transfer_rate", "cluster.transfer-rate", "BYTES", "32MiB", "Bytes per second at which this node sends each copy of a shard, at least 1MiB. A node sends two copies at a time.";
    CLUSTER_HEARTBEAT = Must, "cluster.heartbeat", "cluster.heartbeat", "DURATION", "250ms", "Raft heartbeat interval, the same on all nodes. An election starts after six to eight missed heartbeats. Groups with an ID above 64 triple it, up to 750ms.";
    CLUSTER_HIBERNATE_AFTER = Should, "cluster.hibernate_after", "cluster.hibernate-after", "DURATION", "5s", "Idle time after which a shard suspends its heartbeats. 0 disables hibernation.";
    CLUSTER_INITIAL_SHARDS = Should, "cluster.initial_shards", "cluster.initial-shards", "N", "1", "Number of shards of a new workspace, including default and system in a new cluster.";
    CLUSTER_CREATE_ON_WRITE_MAX = Should, "cluster.create_on_write_max", "cluster.create-on-write-max", "N", "0", "Let a write create its missing workspace while the cluster has fewer than N workspaces besides default and system. 0 disables this.";
    CLUSTER_SCALE_SERIES_IDS = Should, "cluster.scale_series_ids", "cluster.scale-series-ids", "N", "3500000000", "Series that a shard may create in its lifetime before a new shard replaces it. A shard has 4,294,967,295 IDs.";
    CLUSTER_SCALE_LEAD = Should, "cluster.scale_lead", "cluster.scale-lead", "DURATION", "15m", "Delay before a new number of shards takes effect. Changes are at least eight times this far apart.";
    CLUSTER_SCALE_SAMPLES = Should, "cluster.scale_samples", "cluster.scale-samples", "N", "200000", "Average samples per second and shard above which a workspace gets more shards. 0 disables this threshold.";
    CLUSTER_SCALE_SERIES = Should, "cluster.scale_series", "cluster.scale-series", "N", "1000000", "Series in memory per shard above which a workspace gets more shards. 0 disables this threshold.";
    STORAGE_RETENTION = Should, "storage.retention", "storage.retention", "DURATION", "150d", "Retention period of new workspaces.";
    STORAGE_UNDO_WINDOW = Should, "storage.undo_window", "storage.undo-window", "DURATION", "1d", "Time in which a delete, a lowered retention, a new retention rule or the deletion of a workspace can be undone. Their samples are hidden at once, and removed after it. 0 makes them final at once.";
    STORAGE_MEMORY = May, "storage.memory", "storage.memory", "BYTES", "", "Memory budget for heads, caches, memtables and writes in progress. Default: a quarter of the machine's memory, of the cgroup's memory limit or of `ulimit -m`, whichever is lowest. Unless it is set, series also borrow memory beyond it.";
    STORAGE_MIN_FREE = May, "storage.min_free", "storage.min-free", "BYTES", "1GiB", "Free disk space below which the node rejects writes. It still serves queries.";
    STORAGE_ENCRYPTION_KEY_FILE = Must, "storage.encryption_key_file", "storage.encryption-key-file", "PATH", "", "File with the key for encryption at rest, as 64 hexadecimal digits, and with a second line during a rotation. Must be the same on all nodes and set before the first start. Default: no encryption.";
    STORAGE_KEY_PROBE_INTERVAL = May, "storage.key_probe_interval", "storage.key-probe-interval", "DURATION", "1m", "Interval at which this node checks that AWS KMS or Vault can still unwrap data keys with each external key. 0 disables the check.";
    STORAGE_KEY_ROTATION = Should, "storage.key_rotation", "storage.key-rotation", "DURATION", "30d", "Age at which a workspace gets a new data key. 0 disables rotation.";
    STORAGE_SCRUB_PERIOD = May, "storage.scrub_period", "storage.scrub-period", "DURATION", "14d", "Period in which all stored data is read once to detect corruption. 0 disables scrubbing.";
    STORAGE_MAX_EXEMPLARS = Should, "storage.max_exemplars", "storage.max-exemplars", "N", "20000", "Exemplars kept by each shard of a new workspace, at most 1000000. 0 disables exemplars.";
    KMS_ENDPOINT = May, "kms.endpoint", "kms.endpoint", "URL", "", "URL of AWS KMS. Default: the endpoint of the key's region.";
    KMS_ACCESS_KEY = May, "kms.access_key", "kms.access-key", "KEY", "", "Access key ID for AWS KMS.";
    KMS_SECRET_KEY = May, "kms.secret_key", "kms.secret-key", "SECRET", "", "Secret key for AWS KMS. Prefer the environment, because other processes can read flags.";
    KMS_CREDENTIALS_FILE = May, "kms.credentials_file", "kms.credentials-file", "PATH", "", "AWS credentials file with the profile `default`, which may include a session token. Read for every request.";
    VAULT_ADDRESS = May, "vault.address", "vault.address", "URL", "", "URL of HashiCorp Vault. Its transit engine serves key ARNs in the cluster's own account.";
    VAULT_MOUNT = Should, "vault.mount", "vault.mount", "NAME", "transit", "Mount path of the transit engine.";
    VAULT_TOKEN = May, "vault.token", "vault.token", "SECRET", "", "Vault token. Prefer a file or the environment, because other processes can read flags.";
    VAULT_TOKEN_FILE = May, "vault.token_file", "vault.token-file", "PATH", "", "File with the Vault token. Read for every request.";
    VAULT_CA_FILE = May, "vault.ca_file", "vault.ca-file", "PATH", "", "PEM file with the CAs that verify Vault. Default: the system's CAs.";
    BACKUP_URL = Must, "backup.url", "backup.url", "URL", "", "Backup store: file:///folder for an existing folder that all nodes share, s3://bucket/prefix, gs://bucket/prefix or az://container/prefix. Must be the same on all nodes. Default: no backups.";
    BACKUP_INTERVAL = Should, "backup.interval", "backup.interval", "DURATION", "", "Interval between scheduled backups of the whole cluster. 0 disables the schedule. Default: 6h with --backup.url.";
    BACKUP_KEEP = Should, "backup.keep", "backup.keep", "N", "28", "Number of scheduled backups to keep. Other backups stay until they are forgotten.";
    BACKUP_KEEP_DELETED = Should, "backup.keep_deleted", "backup.keep-deleted", "DURATION", "30d", "How long the last scheduled backup before the deletion of a workspace, or of more than half of its samples, is kept in addition. 0 disables this.";
    BACKUP_RATE = May, "backup.rate", "backup.rate", "BYTES", "32MiB", "Bytes per second that this node uploads or verifies. 0 disables the limit.";
    @both_stores
    BACKUP_ENDPOINT, COLD_ENDPOINT = May, "endpoint", "endpoint", "URL", "", "URL of the object store's server. Default: the endpoint of AWS, Google or Azure.";
    BACKUP_REGION, COLD_REGION = May, "region", "region", "REGION", "us-east-1", "Region of the S3 bucket.";
    BACKUP_CA_FILE, COLD_CA_FILE = May, "ca_file", "ca-file", "PATH", "", "PEM file with the CAs that verify the object store's server. Default: the system's CAs.";
    BACKUP_ACCESS_KEY, COLD_ACCESS_KEY = May, "access_key", "access-key", "KEY", "", "Access key ID for the bucket.";
    BACKUP_SECRET_KEY, COLD_SECRET_KEY = May, "secret_key", "secret-key", "SECRET", "", "Secret key for the bucket. Prefer the environment, because other processes can read flags.";
    BACKUP_CREDENTIALS_FILE, COLD_CREDENTIALS_FILE = May, "credentials_file", "credentials-file", "PATH", "", "AWS credentials file whose profile `default` is used if there is no access key. Read for every request.";
    BACKUP_WEB_IDENTITY_TOKEN_FILE, COLD_WEB_IDENTITY_TOKEN_FILE = May, "web_identity_token_file", "web-identity-token-file", "PATH", "", "File with a web identity token, which STS exchanges for credentials if there are no others.";
    BACKUP_ROLE_ARN, COLD_ROLE_ARN = May, "role_arn", "role-arn", "ARN", "", "Role to assume with the web identity token.";
    BACKUP_STS_ENDPOINT, COLD_STS_ENDPOINT = May, "sts_endpoint", "sts-endpoint", "URL", "", "URL of STS. Default: the AWS endpoint of the region.";
    BACKUP_VIRTUAL_HOSTED, COLD_VIRTUAL_HOSTED = May, "virtual_hosted", "virtual-hosted", "BOOL", "false", "Name the S3 bucket in the host name instead of the path.";
    BACKUP_SSE_KMS_KEY, COLD_SSE_KMS_KEY = Should, "sse_kms_key", "sse-kms-key", "KEY", "", "ID, alias or ARN of the KMS key with which S3 encrypts new objects. Default: the bucket's own encryption.";
    BACKUP_GCS_KEY_FILE, COLD_GCS_KEY_FILE = May, "gcs_key_file", "gcs-key-file", "PATH", "", "JSON key of a Google service account, for a gs:// store. Backups read it for every job.";
    BACKUP_AZURE_ACCOUNT, COLD_AZURE_ACCOUNT = Should, "azure_account", "azure-account", "NAME", "", "Storage account of an az:// store.";
    BACKUP_AZURE_KEY, COLD_AZURE_KEY = May, "azure_key", "azure-key", "SECRET", "", "Access key of the storage account. Prefer the environment, because other processes can read flags.";
    BACKUP_AZURE_TOKEN_FILE, COLD_AZURE_TOKEN_FILE = May, "azure_token_file", "azure-token-file", "PATH", "", "File with the token of an Azure workload identity, instead of an access key. Read for every refresh.";
    BACKUP_AZURE_CLIENT_ID, COLD_AZURE_CLIENT_ID = May, "azure_client_id", "azure-client-id", "ID", "", "Client ID of the workload identity.";
    BACKUP_AZURE_TENANT_ID, COLD_AZURE_TENANT_ID = May, "azure_tenant_id", "azure-tenant-id", "ID", "", "Tenant ID of the workload identity.";
    BACKUP_AZURE_AUTHORITY, COLD_AZURE_AUTHORITY = May, "azure_authority", "azure-authority", "URL", "https://login.microsoftonline.com", "URL of Microsoft Entra ID, which exchanges the token.";
    BACKUP_TIMEOUT, COLD_TIMEOUT = May, "timeout", "timeout", "DURATION", "2m", "Maximum duration of one operation on the store, including retries.";
    @end
    COLD_URL = Must, "cold.url", "cold.url", "URL", "", "Cold store, which holds old days instead of the disks: file:///folder for an existing folder that all nodes share, s3://bucket/prefix, gs://bucket/prefix or az://container/prefix. Must be the same on all nodes. Default: no cold tier.";
    COLD_AFTER = Must, "cold.after", "cold.after", "DURATION", "7d", "Default for workspaces: time from the end of a day until it moves to the cold store. With off or 0, their cold days return to the disks. Must be the same on all nodes.";
    COLD_SETTLE = Should, "cold.settle", "cold.settle", "DURATION", "10m", "How long a day must be unchanged before it moves to the cold store.";
    COLD_DELETE_AFTER = Should, "cold.delete_after", "cold.delete-after", "DURATION", "7d", "How long an object stays in the cold store after it was replaced or its day was removed.";
    COLD_READ_ONLY = Should, "cold.read_only", "cold.read-only", "BOOL", "false", "Never write to the cold store or delete from it, and remove no backups.";
    COLD_RATE = May, "cold.rate", "cold.rate", "BYTES", "32MiB", "Bytes per second that this node transfers to and from the cold store in the background. 0 disables the limit.";
    COLD_CACHE = May, "cold.cache", "cold.cache", "BYTES", "1GiB", "Size of the disk cache for cold data, in the data directory.";
    COLD_QUERY_MAX_BYTES = May, "cold.query_max_bytes", "cold.query-max-bytes", "BYTES", "16GiB", "Maximum bytes that one query may read from the cold store. Cached data does not count.";
    COLD_QUERY_MAX_REQUESTS = May, "cold.query_max_requests", "cold.query-max-requests", "N", "50000", "Maximum number of requests that one query may send to the cold store.";
    COLD_QUERY_CONCURRENCY = May, "cold.query_concurrency", "cold.query-concurrency", "N", "4", "Maximum number of queries that read from the cold store at once on this node.";
    LIMITS_LATE_WINDOW = Should, "limits.late_window", "limits.late-window", "DURATION", "3h", "Default for new workspaces: maximum age of a sample that is the newest of its series. A longer out-of-order window takes precedence. While both windows have their defaults, older samples are imported.";
    LIMITS_OUT_OF_ORDER_WINDOW = Should, "limits.out_of_order_window", "limits.out-of-order-window", "DURATION", "1h", "Default for new workspaces: maximum age of a sample that is not the newest of its series.";
    INGEST_BATCH_WAIT = May, "ingest.batch_wait", "ingest.batch-wait", "BOOL", "true", "Delays small writes of concurrent senders, so that they share log entries, messages and syncs. Turn it off for the lowest write latency.";
    QUERY_TIMEOUT = May, "query.timeout", "query.timeout", "DURATION", "2m", "Maximum duration of a query, including its time in the queue.";
    QUERY_LOOKBACK_DELTA = Should, "query.lookback_delta", "query.lookback-delta", "DURATION", "5m", "Maximum age of the sample that an instant selector returns.";
    QUERY_MAX_CONCURRENCY = May, "query.max_concurrency", "query.max-concurrency", "N", "20", "Maximum number of queries that this node runs at once.";
    QUERY_MAX_SAMPLES = May, "query.max_samples", "query.max-samples", "N", "50000000", "Maximum number of samples that one query may hold in memory.";
    QUERY_HEDGE_AFTER = May, "query.hedge_after", "query.hedge-after", "DURATION", "100ms", "Time without a response after which a read is also sent to a second replica; five times as long for old data. 0 disables this.";
    QUERY_MEMORY = May, "query.memory", "query.memory", "BYTES", "", "Memory budget that all queries and other reads on this node share, in addition to storage.memory. Default: 2.25 times storage.memory, or less if the machine is too small for that.";
    QUERY_MAX_LENGTH = Should, "query.max_length", "query.max-length", "BYTES", "512KiB", "Maximum length of a query or a `match[]` selector, at most 1MiB.";
    QUERY_MAX_REGEX_LENGTH = Should, "query.max_regex_length", "query.max-regex-length", "BYTES", "256KiB", "Maximum length of a regular expression in a query, a `match[]` selector or a relabel rule, at most 1MiB.";
    QUERY_CACHE = May, "query.cache", "query.cache", "BYTES", "128MiB", "Size of the result cache. It is part of storage.memory and at most 1/16 of it. 0 disables the cache.";
    QUERY_CACHE_MIN_TIME = May, "query.cache_min_time", "query.cache-min-time", "DURATION", "1ms", "Minimum evaluation time for a range query's result to be cached.";
    QUERY_STALE_READS = May, "query.stale_reads", "query.stale-reads", "BOOL", "false", "While a shard has no majority, answer queries from its remaining replicas, with a warning. A request can refuse this with partial_response=false. It does not apply to rules.";
    QUERY_USAGE_TRACKING = Should, "query.usage_tracking", "query.usage-tracking", "BOOL", "true", "Record which metrics are queried. While this is off on any node, no metric is reported as unused.";
    QUERY_USAGE_OBSERVATION = Should, "query.usage_observation", "query.usage-observation", "DURATION", "30d", "How long queries must be recorded before a metric without readers counts as unused. Should be the same on all nodes.";
    QUERY_ENABLE_FEATURE = Should, "query.enable_feature", "enable-feature", "A,B,C", "", "Comma-separated experimental PromQL features: promql-experimental-functions, promql-extended-range-selectors, promql-binop-fill-modifiers, promql-delayed-name-removal, promql-per-step-stats, use-start-timestamps, type-and-unit-labels.";
    RULES_EVALUATION_INTERVAL = Should, "rules.evaluation_interval", "rules.evaluation-interval", "DURATION", "1m", "Evaluation interval of rule groups that set none. Should be the same on all nodes.";
    RULES_RESEND_DELAY = Should, "rules.resend_delay", "rules.alert.resend-delay", "DURATION", "1m", "Interval at which an unchanged alert is sent to external Alertmanagers again.";
    SCRAPE_CONFIG_FILE = Must, "scrape.config_file", "scrape.config-file", "PATH", "", "A `prometheus.yml` whose jobs are scraped and whose rules are evaluated. Must be the same on all nodes. It is reloaded when it changes.";
    SCRAPE_WORKSPACE = Must, "scrape.workspace", "scrape.workspace", "ID", "default", "Workspace that --scrape.config-file applies to.";
    SCRAPE_BODY_SIZE_LIMIT = Should, "scrape.body_size_limit", "scrape.body-size-limit", "BYTES", "50MiB", "Largest response of a scrape target after decompression, for jobs without `body_size_limit` and for all jobs of tenants. No response may exceed half of --storage.memory, which is the only limit with 0.";
    SCRAPE_ADD_EXTERNAL_LABELS = Should, "scrape.add_external_labels", "scrape.add-external-labels", "BOOL", "false", "Store the `external_labels` of --scrape.config-file with the scraped samples.";
    SCRAPE_SOURCES_FILE = Should, "scrape.sources_file", "scrape.sources-file", "PATH", "", "File that defines the networks and Kubernetes clusters that tenants may scrape. Should be the same on all nodes. It is reloaded when it changes.";
    SCRAPE_SCRAPERS_MAX = Should, "scrape.max_scrapers", "scrape.max-scrapers", "N", "10", "Most scrapers of the AMP API that write to one workspace. Should be the same on all nodes.";
    SCRAPE_FAST_RATE_MAX = May, "scrape.max_fast_rate", "scrape.max-fast-rate", "N", "2000", "Most scrapes per second and core for the monitors and scrapers with an interval below 5s. Each 16 KiB of a body count as one more. Workspaces share it, and the fastest jobs of those beyond their share are slowed.";
    DASHBOARDS_DIRECTORY = Should, "dashboards.directory", "dashboards.directory", "PATH", "", "Directory of Grafana dashboards (`*.json`) that the web UI shows. Should be the same on all nodes. It is reloaded when it changes.";
    DASHBOARDS_WORKSPACE = Should, "dashboards.workspace", "dashboards.workspace", "ID", "default", "Workspace that --dashboards.directory applies to.";
    EGRESS_ALLOW = Should, "egress.allow", "egress.allow", "A,B,C", "", "Networks (CIDR) that the receivers, destinations and Alertmanagers of all workspaces may connect to. Otherwise tenants reach only public addresses, and operators also private and loopback ones. The longest matching prefix decides. RPC ports are always denied.";
    EGRESS_DENY = Should, "egress.deny", "egress.deny", "A,B,C", "", "Networks (CIDR) that workspaces must not connect to, whoever has configured them, in addition to link-local, unspecified, multicast and cloud metadata addresses.";
    EGRESS_PROXY = May, "egress.proxy", "egress.proxy", "URL", "", "HTTP proxy through which this node sends HTTP notifications with CONNECT, as http://[USER:PASSWORD@]HOST:PORT. Mail does not use it.";
    EGRESS_PROXY_HOSTS = May, "egress.proxy_hosts", "egress.proxy-hosts", "A,B,C", "slack.com,hooks.slack.com,events.pagerduty.com,events.eu.pagerduty.com,api.opsgenie.com,api.eu.opsgenie.com,api.telegram.org,discord.com", "Host names that the proxy may resolve, as NAME, *.DOMAIN or *. For other hosts, the node gives the proxy an address that it has checked.";
    EGRESS_SERVICE_PROXY = May, "egress.service_proxy", "egress.service-proxy", "URL", "", "HTTP proxy through which this node reaches object stores, KMS, Vault, STS and OpenID Connect issuers, as http://[USER:PASSWORD@]HOST:PORT. RPC, instance metadata and loopback addresses never use it.";
    EGRESS_NO_PROXY = May, "egress.no_proxy", "egress.no-proxy", "A,B,C", "", "Hosts that are reached without --egress.proxy and --egress.service-proxy, as NAME, *.DOMAIN or a network (CIDR) for hosts that are written as addresses.";
    EMERGENCY_WEBHOOK_URL = May, "emergency.webhook_url", "emergency.webhook-url", "URL", "", "Webhook that this node calls, in Alertmanager's format, when the meta group or a control group has no leader, and again when it has one.";
    EMERGENCY_AFTER = May, "emergency.after", "emergency.after", "DURATION", "2m", "Time for which a group must have had no leader before this node calls --emergency.webhook-url.";
    SELF_METRICS_INTERVAL = Should, "self_metrics.interval", "self-metrics.interval", "DURATION", "15s", "Interval at which this node writes its own metrics to the workspace `system`. 0 disables this.";
    SELF_METRICS_ALERTS = Should, "self_metrics.alerts", "self-metrics.alerts", "BOOL", "true", "Keep the built-in alert rules in the workspace `system`, unless --self-metrics.interval is 0. Should be the same on all nodes.";
    LOG_LEVEL = May, "log.level", "log.level", "LEVEL", "info", "Minimum log level: debug, info, warn or error.";
    LOG_FORMAT = May, "log.format", "log.format", "FORMAT", "logfmt", "Log format: logfmt or json.";
    LOG_SLOW_REQUESTS = May, "log.slow_requests", "log.slow-requests", "DURATION", "5s", "Duration from which a write, a query or a rule evaluation is logged with the times of its stages. 0 disables this.";
    TRACING_ENDPOINT = May, "tracing.endpoint", "tracing.endpoint", "URL", "", "OTLP/HTTP receiver of spans, with or without /v1/traces. Default: no export.";
    TRACING_HEADERS = May, "tracing.headers", "tracing.headers", "A,B,C", "", "Comma-separated headers for the receiver, as NAME=VALUE with percent-encoded values. Prefer the environment, because other processes can read flags.";
    TRACING_CA_FILE = May, "tracing.ca_file", "tracing.ca-file", "PATH", "", "PEM file with the CAs that verify the receiver. Default: the system's CAs.";
    TRACING_SAMPLE_RATIO = May, "tracing.sample_ratio", "tracing.sample-ratio", "RATIO", "0.01", "Fraction of the requests without a traceparent header whose spans are exported. Slow requests are always exported.";
}

/// Finds a setting by its path in the file.
pub fn by_key(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().copied().find(|setting| setting.key == key)
}

/// Settings given as flags, as text; what they mean is judged together with the other layers.
#[derive(Debug, Clone, Default)]
pub struct Flags {
    given: Vec<(&'static Setting, String)>,
}

impl Flags {
    /// Sets a flag, replacing what was given for it.
    pub fn set(&mut self, setting: &'static Setting, text: impl Into<String>) {
        self.given.retain(|(have, _)| *have != setting);
        self.given.push((setting, text.into()));
    }

    /// What was given for a setting.
    pub fn get(&self, setting: &Setting) -> Option<&str> {
        self.given.iter().find(|(have, _)| *have == setting).map(|(_, text)| text.as_str())
    }

    /// Every given flag with its text.
    pub fn iter(&self) -> impl Iterator<Item = (&'static Setting, &str)> {
        self.given.iter().map(|(setting, text)| (*setting, text.as_str()))
    }

    /// The flags as arguments that parse back to the same flags.
    pub fn to_arguments(&self) -> Vec<String> {
        self.iter().map(|(setting, text)| format!("--{}={text}", setting.flag)).collect()
    }
}

impl FromArgMatches for Flags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Flags::default();
        flags.update_from_arg_matches(matches)?;
        Ok(flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for setting in SETTINGS {
            if let Some(texts) = matches.get_many::<String>(setting.key) {
                let texts: Vec<&str> = texts.map(String::as_str).collect();
                self.set(setting, texts.join(","));
            }
        }
        Ok(())
    }
}

impl Args for Flags {
    fn augment_args(command: Command) -> Command {
        SETTINGS.iter().fold(command, |command, setting| command.arg(argument(setting)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

pub(super) fn argument(setting: &'static Setting) -> Arg {
    let help =
        if setting.default.is_empty() { setting.help.to_owned() } else { format!("{} [default: {}]", setting.help, setting.default) };
    let arg = Arg::new(setting.key).long(setting.flag).value_name(setting.value_name).help(help);
    let arg = arg.visible_aliases((*setting == SCRAPE_CONFIG_FILE).then_some("prometheus-config"));
    if setting.is_switch() {
        arg.num_args(0..=1).require_equals(true).default_missing_value("true")
    } else if setting.is_list() {
        arg.action(ArgAction::Append)
    } else {
        arg
    }
}
