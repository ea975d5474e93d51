//! The requests of EC2 discovery, and the targets in their responses.

use super::response::{Meta, enclosed, host_port};
use super::{Filter, ResponseError, TargetGroup};
use crate::LabelSet;
use crate::http::HttpClient;
use http_config::Secret;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The form that lists the availability zones.
pub const ZONES_FORM: &str = "Action=DescribeAvailabilityZones&Version=2016-11-15";
const INSTANCES_FORM: &str = "Action=DescribeInstances&Version=2016-11-15";
const PREFIX: &str = "__meta_ec2_";

/// The IDs of availability zones, by name.
pub type ZoneIds = BTreeMap<String, String>;

/// An entry of `ec2_sd_configs`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ec2 {
    /// `region`, or empty for that of the node's instance.
    pub region: String,
    /// `endpoint` as a URL, or `None` for that of the region.
    pub endpoint: Option<Secret>,
    /// `access_key` and `secret_key`, or `None` for the node's credentials.
    pub keys: Option<(String, Secret)>,
    /// `profile`, or empty.
    pub profile: String,
    /// `role_arn`, or empty.
    pub role_arn: String,
    /// `external_id`, or empty.
    pub external_id: String,
    /// `filters`.
    pub filters: Vec<Filter>,
    /// `port`.
    pub port: u16,
    /// How EC2 and STS are reached.
    pub http: HttpClient,
    /// `refresh_interval`.
    pub refresh_ms: i64,
}

/// One response to `DescribeInstances`.
#[derive(Debug)]
pub struct Page {
    /// The instances that have an address.
    pub group: TargetGroup,
    /// What requests the next page, unless this is the last.
    pub next_token: Option<String>,
}

#[derive(Default, Deserialize)]
struct Set<T> {
    #[serde(default = "Vec::new")]
    item: Vec<T>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Instances {
    /// Required, so that a document of another kind does not count as an empty list.
    reservation_set: Set<Reservation>,
    next_token: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Reservation {
    owner_id: String,
    instances_set: Set<Instance>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Instance {
    instance_id: String,
    image_id: String,
    instance_state: State,
    instance_type: String,
    instance_lifecycle: String,
    architecture: String,
    platform: String,
    placement: Placement,
    private_ip_address: String,
    private_dns_name: String,
    ip_address: String,
    dns_name: String,
    vpc_id: String,
    subnet_id: String,
    network_interface_set: Set<Interface>,
    tag_set: Set<Tag>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct State {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Placement {
    availability_zone: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Interface {
    subnet_id: String,
    attachment: Attachment,
    ipv6_addresses_set: Set<Ipv6>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Attachment {
    /// Its type bounds the list of primary addresses, which has an item for each index.
    device_index: u8,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Ipv6 {
    ipv6_address: String,
    is_primary_ipv6: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tag {
    key: String,
    value: String,
}

fn from_xml<T: DeserializeOwned>(body: &[u8]) -> Result<T, ResponseError> {
    quick_xml::de::from_reader(body).map_err(|_| ResponseError::Xml)
}

/// Reads the response to [`ZONES_FORM`].
///
/// # Errors
/// It is not a list of zones.
pub fn zone_ids(body: &[u8]) -> Result<ZoneIds, ResponseError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Zones {
        availability_zone_info: Set<Zone>,
    }
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Zone {
        zone_name: String,
        zone_id: String,
    }
    Ok(from_xml::<Zones>(body)?.availability_zone_info.item.into_iter().map(|zone| (zone.zone_name, zone.zone_id)).collect())
}

impl Ec2 {
    /// Returns the form that requests the first page of instances, or the page of a token.
    #[must_use]
    pub fn instances_form(&self, token: Option<&str>) -> String {
        let mut form = url::form_urlencoded::Serializer::for_suffix(INSTANCES_FORM.to_owned(), 0);
        for (number, filter) in (1..).zip(&self.filters) {
            form.append_pair(&format!("Filter.{number}.Name"), &filter.name);
            form.extend_pairs((1..).zip(&filter.values).map(|(position, value)| (format!("Filter.{number}.Value.{position}"), value)));
        }
        form.extend_pairs(token.map(|token| ("NextToken", token))).finish()
    }

    /// Reads a response to [`Self::instances_form`].
    ///
    /// # Errors
    /// It is not a list of reservations.
    pub fn page(&self, region: &str, zones: &ZoneIds, body: &[u8]) -> Result<Page, ResponseError> {
        let Instances { reservation_set, next_token } = from_xml(body)?;
        let mut targets = Vec::new();
        for Reservation { owner_id, instances_set } in reservation_set.item {
            targets.extend(instances_set.item.iter().filter_map(|instance| self.target(instance, &owner_id, zones)));
        }
        let mut shared = Meta::new(PREFIX);
        shared.set("region", region);
        Ok(Page { group: TargetGroup { targets, labels: shared.labels }, next_token: next_token.filter(|token| !token.is_empty()) })
    }

    fn target(&self, instance: &Instance, owner_id: &str, zones: &ZoneIds) -> Option<LabelSet> {
        let mut meta = Meta::new(PREFIX);
        let ipv6 = if instance.vpc_id.is_empty() { None } else { describe_vpc(instance, &mut meta) };
        let host = Some(instance.private_ip_address.as_str()).filter(|ip| !ip.is_empty()).or(ipv6)?;
        meta.set("owner_id", owner_id);
        meta.set("instance_id", &instance.instance_id);
        meta.set("instance_state", &instance.instance_state.name);
        meta.set("instance_type", &instance.instance_type);
        meta.set("instance_lifecycle", &instance.instance_lifecycle);
        meta.set("ami", &instance.image_id);
        meta.set("architecture", &instance.architecture);
        meta.set("platform", &instance.platform);
        meta.set("availability_zone", &instance.placement.availability_zone);
        meta.set("availability_zone_id", zones.get(&instance.placement.availability_zone).map_or("", String::as_str));
        meta.set("private_ip", &instance.private_ip_address);
        meta.set("private_dns_name", &instance.private_dns_name);
        if !instance.ip_address.is_empty() {
            meta.set("public_ip", &instance.ip_address);
            meta.set("public_dns_name", &instance.dns_name);
        }
        instance.tag_set.item.iter().for_each(|tag| meta.set_key("tag", &tag.key, &tag.value));
        Some(meta.at(host_port(host, self.port)))
    }
}

/// Sets the labels of an instance in a VPC, and returns its default IPv6 address.
fn describe_vpc<'a>(instance: &'a Instance, meta: &mut Meta) -> Option<&'a str> {
    let interfaces = || instance.network_interface_set.item.iter().filter(|interface| !interface.subnet_id.is_empty());
    let mut seen = BTreeSet::new();
    let subnets: Vec<&str> = interfaces().map(|interface| interface.subnet_id.as_str()).filter(|id| seen.insert(*id)).collect();
    meta.set("vpc_id", &instance.vpc_id);
    meta.set("primary_subnet_id", &instance.subnet_id);
    meta.set("subnet_id", &enclosed(&subnets, ","));

    // `primary[i]` belongs to the device with the index `i`, and is empty if that has no primary address.
    let mut primary: Vec<&str> = Vec::new();
    let mut all: Vec<&str> = Vec::new();
    for interface in interfaces() {
        let device = usize::from(interface.attachment.device_index);
        for address in &interface.ipv6_addresses_set.item {
            all.push(&address.ipv6_address);
            if address.is_primary_ipv6 {
                primary.resize(primary.len().max(device + 1), "");
                primary[device] = &address.ipv6_address;
            }
        }
    }
    let default = primary.iter().chain(&all).copied().find(|address| !address.is_empty())?;
    meta.set("default_ipv6_address", default);
    meta.set("ipv6_addresses", &enclosed(&all, ","));
    if !primary.is_empty() {
        meta.set("primary_ipv6_addresses", &enclosed(&primary, ","));
    }
    Some(default)
}
