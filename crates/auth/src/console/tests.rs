use super::*;
use crate::directory::{Directory, ENDED_SESSIONS_OF_OWNER_MAX, Fact, SealedSecret};
use crate::policy::{Environment, Tags};
use crate::retry::GRACE_MS;
use crate::session::SessionKeys;
use crate::sigv4::{Service, Settings, Verifier};
use crate::sts::{Issuer, Issuers, PublicKeys, TokenError};
use crate::token::ApiToken;
use crate::{Home, Payload};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};

const NOW_MS: Timestamp = 1_800_000_000_000;
const DAY_MS: Timestamp = 86_400_000;
const ISSUER: &str = "https://id.example";

struct World {
    directory: Directory,
    sessions: SessionKeys,
    root: Root,
}

fn token() -> ApiToken {
    ApiToken::new(Id::new(IdKind::Token, [1; 10]), [1; 32])
}

fn key_id() -> Id {
    Id::new(IdKind::AccessKey, [1; 10])
}

fn basic(access_key_id: &str) -> Credentials {
    Credentials::Basic { access_key_id: access_key_id.to_owned(), secret: Secret::from("") }
}

fn entropy(byte: u8) -> Entropy {
    Entropy([byte; 10], [byte; 32], [byte; 28])
}

fn shown(secret: &Secret) -> &str {
    std::str::from_utf8(secret.expose()).unwrap()
}

fn with_request<T>(token: &str, cookie: &str, ask: impl FnOnce(&Request<'_>, Credentials) -> T) -> T {
    let (authorization, cookies) = (format!("Session {token}"), format!("a=b; {}=x; {}={cookie}", cookie_name(b"1"), cookie_name(b"2")));
    let headers = [("authorization", authorization.as_bytes()), ("cookie", cookies.as_bytes())];
    let request =
        Request { method: "GET", path: "/", query: "", authority: None, headers: &headers, body: Payload::Whole(b""), is_tls: true };
    ask(&request, Credentials::parse(&request).unwrap())
}

fn create_role(name: &str, byte: u8, allow_if: &Value, deny_if: Option<Value>) -> Command {
    let statement = |effect: &str, condition: &Value| json!({"Effect": effect, "Action": "sts:AssumeRoleWithWebIdentity", "Principal": {"Federated": "id.example"}, "Condition": condition});
    let mut statements = vec![statement("Allow", allow_if)];
    statements.extend(deny_if.map(|condition| statement("Deny", &condition)));
    let trust = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
    Command::CreateRole {
        name: name.into(),
        id: Id::new(IdKind::Role, [byte; 10]),
        trust,
        session_max_s: 900,
        tags: Tags::new(),
        now_ms: 0,
    }
}

fn in_group(group: &str) -> Value {
    json!({"ForAnyValue:StringEquals": {"id.example:groups": group}})
}

impl World {
    fn new() -> Self {
        let (mut directory, user) = (Directory::default(), || "u".to_owned());
        let (description, expires_ms) = (String::new(), Some(NOW_MS + 5));
        for command in [
            Command::CreateUser { name: user(), id: Id::new(IdKind::User, [1; 10]), tags: Tags::new(), now_ms: 0 },
            Command::CreateAccessKey { user: user(), id: key_id(), sealed: SealedSecret::new(vec![1]), now_ms: 0 },
            Command::CreateToken { user: user(), id: token().id, hash: token().hash(), description, policy: None, expires_ms, now_ms: 0 },
            create_role("oncall", 1, &in_group("sre"), None),
            create_role("staff", 2, &json!({"StringLike": {"id.example:email": "*@example.com"}}), Some(in_group("guests"))),
        ] {
            directory.apply(command).unwrap();
        }
        let root = Root { access_key_id: "admin".into(), secret: Secret::from("secret"), may_write: false };
        Self { directory, sessions: SessionKeys::new([(1, &[1; 32])]), root }
    }

    fn with<T>(&self, ask: impl FnOnce(&View<'_>) -> T) -> T {
        let (home, unseal) = (Home::default(), |_: &Id, _: &SealedSecret| None);
        ask(&View { home: &home, directory: &self.directory, root: Some(&self.root), sessions: &self.sessions, unseal: &unseal })
    }

    fn begin(&self, credentials: &Credentials, byte: u8) -> Begun {
        self.with(|view| view.begin_session(credentials, NOW_MS, NOW_MS + DAY_MS, entropy(byte))).unwrap()
    }

    fn begin_as(&self, person: &Person, role: &str) -> Result<Begun, BeginError> {
        self.with(|view| view.begin_role_session(person, role, &Environment::at(NOW_MS, None, true), NOW_MS + DAY_MS, entropy(9)))
    }

    fn present(&self, token: &str, cookie: &str, now_ms: Timestamp) -> Result<String, AuthError> {
        let verifier = Verifier::new(Settings::default());
        let found = with_request(token, cookie, |request, credentials| {
            self.with(|view| view.authenticate(&verifier, request, &credentials, Service::Aps, now_ms))
        });
        Ok(found?.principal.arn(&Home::default()).resource)
    }

    fn who(&self, begun: &Begun, now_ms: Timestamp) -> Result<String, AuthError> {
        self.present(shown(&begun.token), shown(&begun.cookie), now_ms)
    }

    fn sign_out(&mut self, begun: &Begun) -> Result<(), Fact> {
        let command = with_request(shown(&begun.token), shown(&begun.cookie), |_, credentials| {
            let Credentials::Console(presented) = credentials else { panic!("{credentials:?}") };
            self.with(|view| view.end_session(&presented, NOW_MS)).unwrap()
        });
        self.directory.apply(command).map(drop)
    }
}

/// Signs an ID token with `changes` to its claims, and verifies it.
fn person(groups_claim: &str, changes: &Value) -> Result<Person, TokenError> {
    let (random, algorithm) = (SystemRandom::new(), &ECDSA_P256_SHA256_FIXED_SIGNING);
    let pair = EcdsaKeyPair::from_pkcs8(algorithm, EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap().as_ref(), &random).unwrap();
    let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
    let set = json!({"keys": [{"kty": "EC", "crv": "P-256", "x": text::base64_url(x), "y": text::base64_url(y)}]}).to_string();
    let issuers = Issuers::new([ISSUER, "https://other.example"].map(|url| Issuer {
        url: url.into(),
        audiences: vec!["sts".into()],
        groups_claim: groups_claim.into(),
        keys: PublicKeys::parse(&set).ok(),
    }));
    let mut claims = json!({"iss": ISSUER, "sub": "auth|17", "aud": "ui", "exp": NOW_MS / 1000 + 60, "nonce": text::hash(b"secret")});
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    let message = format!("{}.{}", text::base64_url(br#"{"alg":"ES256"}"#), text::base64_url(claims.to_string().as_bytes()));
    let token = format!("{message}.{}", text::base64_url(pair.sign(&random, message.as_bytes()).unwrap().as_ref()));
    Person::verify(&issuers, ISSUER, "ui", &token, "secret", NOW_MS)
}

#[test]
fn a_session_needs_its_token_and_its_cookie_and_expires() {
    let world = World::new();
    let (one, other) = (world.begin(&basic("admin"), 1), world.begin(&basic("admin"), 2));
    assert_eq!(world.who(&one, NOW_MS + DAY_MS - 1).unwrap(), "root");
    assert_eq!(world.who(&one, NOW_MS + DAY_MS), Err(AuthError::TokenExpired));
    for (token, cookie) in [(shown(&one.token), ""), ("", shown(&one.cookie)), (shown(&one.token), shown(&other.cookie))] {
        assert_eq!(world.present(token, cookie, NOW_MS), Err(AuthError::Unrecognized));
    }
    assert_eq!(world.sessions.open(shown(&one.token)), None);
    let renewed = with_request(shown(&one.token), shown(&one.cookie), |_, credentials| {
        world.with(|view| view.begin_session(&credentials, NOW_MS, NOW_MS + DAY_MS, entropy(3)))
    });
    assert_eq!(renewed.unwrap_err(), BeginError::Credentials);
}

#[test]
fn a_session_ends_with_what_it_depends_on() {
    let sre = person("groups", &json!({"groups": ["sre"]})).unwrap();
    let begin_all = |world: &World| {
        let credentials = [basic("admin"), basic(key_id().as_str()), Credentials::Bearer(token())];
        let mut all: Vec<Begun> = credentials.iter().map(|credentials| world.begin(credentials, 1)).collect();
        all.push(world.begin_as(&sre, "oncall").unwrap());
        all
    };
    let all = begin_all(&World::new());
    let ends: Vec<_> = all.iter().map(|begun| begun.principal.expires_ms.unwrap() - NOW_MS).collect();
    assert_eq!(ends, [DAY_MS, DAY_MS, 5, 900_000]);
    let valid = |world: &World| all.iter().map(|begun| world.who(begun, NOW_MS).is_ok()).collect::<Vec<_>>();
    let delete_role = || Command::DeleteRole { name: "oncall".into() };
    for (commands, expected) in [
        (vec![], [true; 4]),
        (vec![Command::SetAccessKeyActive { id: key_id(), is_active: false }], [true, false, true, true]),
        (vec![Command::DeleteToken { id: token().id }], [true, true, false, true]),
        (vec![Command::DeleteUser { name: "u".into() }], [true, false, false, true]),
        (vec![Command::RevokeSessions { role: "oncall".into(), not_before_ms: NOW_MS + 1 }], [true, true, true, false]),
        (vec![delete_role()], [true, true, true, false]),
        (vec![delete_role(), create_role("oncall", 7, &in_group("sre"), None)], [true, true, true, false]),
    ] {
        let mut world = World::new();
        for command in commands.clone() {
            world.directory.apply(command).unwrap();
        }
        assert_eq!(valid(&world), expected, "{commands:?}");
    }
    let mut world = World::new();
    world.root.secret = Secret::from("another");
    assert_eq!(valid(&world), [false, true, true, true]);
    world.sessions = SessionKeys::new([(1, &[2; 32])]).with_restored(World::new().sessions);
    assert_eq!(valid(&world), [false; 4]);
}

#[test]
fn signing_out_ends_one_session_and_its_records_are_bounded() {
    let mut world = World::new();
    let last = world.begin(&basic("admin"), 255);
    for byte in 0..u8::try_from(ENDED_SESSIONS_OF_OWNER_MAX).unwrap() {
        let begun = world.begin(&basic("admin"), byte);
        world.sign_out(&begun).unwrap();
        assert_eq!(world.who(&begun, NOW_MS), Err(AuthError::Unrecognized));
    }
    assert!(matches!(world.sign_out(&last), Err(Fact::Full { .. })) && world.who(&last, NOW_MS).is_ok());
    let of_user = world.begin(&basic(key_id().as_str()), 254);
    world.sign_out(&of_user).unwrap();
    let now_ms = NOW_MS + DAY_MS + GRACE_MS;
    world.directory.apply(Command::EndSession { id: last.id, owner: String::new(), expires_ms: now_ms + 1, now_ms }).unwrap();
    assert_eq!(world.directory.ended_sessions.len(), 1);
}

#[test]
fn an_id_token_must_be_for_this_issuer_client_and_sign_in() {
    for (changes, error) in [
        (json!({"iss": "https://other.example"}), TokenError::UnknownIssuer),
        (json!({"aud": "sts"}), TokenError::Audience),
        (json!({"aud": ["ui", "other"]}), TokenError::Audience),
        (json!({"azp": "other"}), TokenError::Audience),
        (json!({"nonce": "secret"}), TokenError::Nonce),
        (json!({"nonce": null}), TokenError::Nonce),
        (json!({"exp": NOW_MS / 1000 - 61}), TokenError::Expired),
    ] {
        assert_eq!(person("groups", &changes), Err(error), "{changes}");
    }
    for (changes, name) in [
        (json!({"aud": ["ui", "other"], "azp": "ui"}), "auth_17"),
        (json!({"email": "a@example.com", "preferred_username": "a/b:c"}), "a_b_c"),
        (json!({"email": "a@example.com", "email_verified": true, "preferred_username": "b"}), "a@example.com"),
    ] {
        assert_eq!(person("groups", &changes).unwrap().name, name);
    }
}

#[test]
fn trust_policies_test_groups_and_verified_email_addresses() {
    let world = World::new();
    let staff = |mut more: Value| {
        (more["email"], more["email_verified"]) = (json!("a@example.com"), json!(true));
        more
    };
    for (claim, changes, roles) in [
        ("groups", json!({}), &[][..]),
        ("groups", json!({"groups": ["dev", "sre"]}), &["oncall"]),
        ("groups", json!({"groups": "sre"}), &["oncall"]),
        ("roles", json!({"groups": ["sre"]}), &[]),
        ("realm.roles", json!({"realm": {"roles": ["sre"]}}), &["oncall"]),
        ("https://a.example/roles", json!({"https://a.example/roles": ["sre"]}), &["oncall"]),
        ("groups", json!({"email": "a@example.com"}), &[]),
        ("groups", json!({"email": "a@example.com", "email_verified": "false"}), &[]),
        ("groups", staff(json!({})), &[]),
        ("groups", staff(json!({"groups": []})), &["staff"]),
        ("groups", staff(json!({"groups": [], "_claim_names": {"groups": "src1"}})), &[]),
        ("groups", staff(json!({"groups": ["sre"]})), &["oncall", "staff"]),
        ("groups", staff(json!({"groups": ["sre", "guests"]})), &["oncall"]),
        ("groups", staff(json!({"groups": [{"name": "guests"}]})), &[]),
        ("groups", staff(json!({"_claim_names": {"groups": "src1"}})), &[]),
    ] {
        let person = person(claim, &changes).unwrap();
        assert_eq!(world.with(|view| view.roles_for(&person, &Environment::at(NOW_MS, None, true))), roles, "{changes}");
        assert_eq!(world.begin_as(&person, "oncall").is_ok(), roles.contains(&"oncall"), "{changes}");
    }
    assert!(create_role("r", 1, &in_group("a"), None).tests_claims());
    assert!(!create_role("r", 1, &json!({"StringEquals": {"id.example:sub": "a"}}), None).tests_claims());
}

#[test]
fn an_unknown_claim_passes_no_deny_and_meets_no_allow() {
    let (mut world, anyone) = (World::new(), json!({"StringLike": {"id.example:sub": "*"}}));
    for command in [
        create_role("all", 3, &anyone, None),
        create_role("no-guest-mail", 4, &anyone, Some(json!({"StringLike": {"id.example:email": "*@guest.example"}}))),
        create_role("not-guests", 5, &json!({"ForAllValues:StringNotEquals": {"id.example:groups": "guests"}}), None),
    ] {
        world.directory.apply(command).unwrap();
    }
    let mut person = person("groups", &json!({})).unwrap();
    let roles = |person: &Person| world.with(|view| view.roles_for(person, &Environment::at(NOW_MS, None, true)));
    let info = |subject: &str| json!({"sub": subject, "groups": ["dev"], "email": "a@other.example", "email_verified": true});
    person.identity.add_user_info(&info("someone else"), "groups");
    assert_eq!(roles(&person), ["all"]);
    let own = info(&person.identity.subject);
    person.identity.add_user_info(&own, "groups");
    assert_eq!(roles(&person), ["all", "no-guest-mail", "not-guests"]);

    person.identity.groups = Some(Vec::new());
    assert!(person.identity.lacks_claims());
    let guest = json!({"sub": person.identity.subject, "groups": ["guests"]});
    person.identity.add_user_info(&guest, "groups");
    assert_eq!(roles(&person), ["all", "no-guest-mail"]);

    let sub = person.identity.subject.clone();
    for (info, is_known) in [
        (json!({"sub": sub, "groups": "sre,guests"}), false),
        (json!({"sub": sub}), true),
        (json!({"sub": sub, "groups": ""}), true),
        (Value::Null, false),
        (json!({"sub": sub, "groups": [{"name": "guests"}]}), false),
        (json!({"sub": sub, "_claim_names": {"groups": "elsewhere"}}), false),
    ] {
        (person.identity.groups, person.identity.unclear_groups) = (Some(Vec::new()), None);
        person.identity.add_user_info(&info, "groups");
        assert_eq!(person.identity.groups, is_known.then(Vec::new), "{info}");
    }
}

/// Returns the roles of a person with these claims in the ID token, and these groups at UserInfo.
fn roles_with(world: &World, token: &Value, user_info: &Value) -> Vec<String> {
    let mut person = person("groups", token).unwrap();
    let response = json!({"sub": person.identity.subject, "groups": user_info});
    person.identity.add_user_info(&response, "groups");
    let person = world.with(|view| view.redeem(&view.ticket_for(&person, [1; 28]).unwrap(), NOW_MS)).unwrap();
    world.with(|view| view.roles_for(&person, &Environment::at(NOW_MS, None, true)))
}

#[test]
fn joined_groups_pass_no_deny_and_a_distinguished_name_meets_its_allow() {
    let (mut world, name) = (World::new(), "cn=sre,dc=example");
    let test = |operator: &str, value: &str| json!({operator: {"id.example:groups": value}});
    for command in [
        create_role("deny", 3, &json!({"StringLike": {"id.example:sub": "*"}}), Some(in_group("guests"))),
        create_role("exact", 4, &in_group(name), Some(in_group("cn=guests,dc=example"))),
        create_role("negated", 5, &test("StringNotEquals", "guests"), None),
        create_role("only", 6, &test("ForAllValues:StringLike", "sre*"), None),
        create_role("pattern", 7, &test("StringLike", "cn=sre,*"), None),
    ] {
        world.directory.apply(command).unwrap();
    }
    for (groups, roles) in [
        (json!("sre,guests"), &[][..]),
        (json!("[sre, guests]"), &[]),
        (json!(name), &["exact", "pattern"]),
        (json!("cn=sre,dc=example,cn=guests,dc=example"), &["pattern"]),
        (json!([name]), &["deny", "exact", "negated", "pattern"]),
    ] {
        for user_info in [Value::Null, json!([]), json!(["dev"])] {
            assert_eq!(roles_with(&world, &json!({"groups": groups}), &user_info), roles, "{groups} and {user_info}");
        }
        assert_eq!(roles_with(&world, &json!({}), &groups), roles, "{groups} at UserInfo");
    }
}

#[test]
fn an_empty_list_from_user_info_does_not_replace_overflowed_groups() {
    let mut world = World::new();
    world.directory.apply(create_role("deny", 3, &json!({"StringLike": {"id.example:sub": "*"}}), Some(in_group("guests")))).unwrap();
    for token in [json!({"_claim_names": {"groups": "src1"}}), json!({"hasgroups": true}), json!({"groups": [{"name": "guests"}]})] {
        for user_info in [json!([]), json!(""), json!([""]), Value::Null, json!(["guests"])] {
            assert!(roles_with(&world, &token, &user_info).is_empty(), "{token} and {user_info}");
        }
        assert_eq!(roles_with(&world, &token, &json!(["dev"])), ["deny"]);
    }
    assert_eq!(roles_with(&world, &json!({}), &json!([])), ["deny"]);
}

#[test]
fn disabled_credentials_work_again_once_they_are_enabled() {
    let (mut world, sre) = (World::new(), person("groups", &json!({"groups": ["sre"]})).unwrap());
    let sessions = [world.begin(&basic(key_id().as_str()), 1), world.begin(&Credentials::Bearer(token()), 2)];
    let working = |world: &World| {
        let [of_key, of_token] = sessions.each_ref().map(|begun| world.who(begun, NOW_MS).is_ok());
        [of_key, of_token, world.begin_as(&sre, "oncall").is_ok()]
    };
    world.directory.disable_credentials();
    assert_eq!(working(&world), [false; 3]);
    for (command, expected) in [
        (Command::SetAccessKeyActive { id: key_id(), is_active: true }, [true, false, false]),
        (Command::SetTokenActive { id: token().id, is_active: true }, [true, true, false]),
        (Command::SetRoleActive { role: "oncall".into(), is_active: true }, [true; 3]),
    ] {
        world.directory.apply(command).unwrap();
        assert_eq!(working(&world), expected);
    }
}

#[test]
fn a_claim_of_a_misspelled_issuer_passes_no_deny_and_meets_no_allow() {
    let (mut world, anyone) = (World::new(), json!({"StringLike": {"id.example:sub": "*"}}));
    let mut slash = create_role("principal", 6, &anyone, Some(in_group("guests")));
    let Command::CreateRole { trust, .. } = &mut slash else { panic!() };
    trust.insert(trust.rfind("id.example\"").unwrap() + "id.example".len(), '/');
    for command in [
        create_role("all", 3, &anyone, None),
        create_role("deny", 4, &anyone, Some(json!({"ForAnyValue:StringEquals": {"id.example/:groups": "guests"}}))),
        create_role("allow", 5, &json!({"ForAllValues:StringNotEquals": {"other.example:groups": "guests"}}), None),
        slash,
    ] {
        world.directory.apply(command).unwrap();
    }
    let guest = person("groups", &json!({"groups": ["guests"]})).unwrap();
    assert_eq!(world.with(|view| view.roles_for(&guest, &Environment::at(NOW_MS, None, true))), ["all"]);
}

#[test]
fn a_deny_whose_claims_can_never_be_tested_is_found() {
    for (issuer, action, is_found) in [
        ("id.example", "sts:*", false),
        ("other.example", "sts:*", true),
        ("id.example/", "sts:*", true),
        ("id.example", "sts:AssumeRole", true),
    ] {
        let deny = json!({"Effect": "Deny", "Action": action, "Principal": {"Federated": issuer}, "Condition": in_group("guests")});
        let trust = json!({"Version": "2012-10-17", "Statement": [deny]}).to_string();
        let document = crate::policy::PolicyDocument::parse(crate::policy::PolicyKind::Trust, &trust).unwrap();
        assert_eq!(document.policy().issuer_of_idle_denial(), is_found.then_some("id.example"), "{deny}");
    }
}

#[test]
fn a_ticket_expires_and_is_not_a_session() {
    let (world, person) = (World::new(), person("groups", &json!({})).unwrap());
    let ticket = world.with(|view| view.ticket_for(&person, [1; 28])).unwrap();
    assert_eq!(world.with(|view| view.redeem(&ticket, NOW_MS + 299_999)), Some(person));
    assert_eq!(world.with(|view| view.redeem(&ticket, NOW_MS + 300_000)), None);
    assert_eq!(world.present(&ticket, "", NOW_MS), Err(AuthError::Unrecognized));
}
