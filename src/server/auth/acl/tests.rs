//! Tests of users: rules, files, rights.

use chickadee_base::types::Db;
use chickadee_command::rights::AclDenial;
use chickadee_command::table::parse::resolve;

use super::file::parse;
use super::*;

fn users(text: &str) -> Users {
    Users::of(parse(text).unwrap(), None)
}

fn may(user: &User, request: &str) -> Result<(), AclDenial> {
    let args: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
    user.check(resolve(&args).unwrap(), &args, Db::default()).map_err(|it| it.reason)
}

fn user(rules: &str) -> Arc<User> {
    Arc::clone(users(&format!("user u {rules}")).get("u").unwrap())
}

#[test]
fn a_user_without_rules_may_run_nothing() {
    let nobody = user("");
    assert_eq!(nobody.line(), "user u off resetchannels -@all");
    assert_eq!(may(&nobody, "get a"), Err(AclDenial::Command));
    assert!(users("user u >x ~* +@all").log_in(b"u", b"x").is_none(), "it is off");
    assert!(users("user u on ~* +@all").log_in(b"u", b"").is_none(), "it has no password");
}

#[test]
fn commands_are_allowed_by_name_category_and_subcommand_in_order() {
    let reader = user("on ~* +@read -keys +client|id +client -client|kill");
    for allowed in ["get a", "mget a b", "scan 0", "client id", "client list", "object encoding a"]
    {
        assert_eq!(may(&reader, allowed), Ok(()), "{allowed}");
    }
    for denied in ["set a b", "keys *", "client kill x", "flushall", "config get x", "ping"] {
        assert_eq!(may(&reader, denied), Err(AclDenial::Command), "{denied}");
    }
    let rules = "-@all +@read -keys +client -client|kill";
    assert_eq!(reader.line(), format!("user u on ~* resetchannels {rules}"));
    let most = user("ON nopass allkeys AllCommands -@dangerous +INFO");
    assert_eq!(may(&most, "info"), Ok(()));
    assert_eq!(may(&most, "flushall"), Err(AclDenial::Command));
    assert!(
        !most.is_unrestricted()
            && !user("+@all").is_unrestricted()
            && user("+@all ~* &*").is_unrestricted()
            && !user("+@all ~*").is_unrestricted()
    );
    assert!(user("~* &* +@all -get +get").is_unrestricted());
}

#[test]
fn each_key_is_checked_for_its_own_access_mode() {
    let some = user("+@all ~own:* %R~shared:* %W~log:*");
    for allowed in [
        "set own:a 1",
        "get shared:a",
        "mget own:a shared:b",
        "set log:a 1",
        "exists log:a shared:b",
        "ping",
        "scan 0",
        "object encoding own:a",
        "copy shared:a log:a",
        "sunionstore log:a shared:a own:b",
        "rename own:a log:a",
        "sort shared:a store log:a",
        "bitfield shared:a get u8 0",
    ] {
        assert_eq!(may(&some, allowed), Ok(()), "{allowed}");
    }
    for denied in [
        "get log:a",
        "set log:a 1 get",
        "set shared:a 1",
        "append shared:a 1",
        "mget own:a other",
        "mset own:a 1 shared:a 2",
        "del own:a shared:b",
        "exists other",
        "memory usage other",
        "copy shared:a shared:b replace",
        "sunionstore own:a log:a",
        "zunionstore own:a 2 own:b log:a",
        "bitop or own:a log:a",
        "bitfield shared:a get u8 0 set u8 0 1",
        "sort own:a store shared:a",
        "sort own:a store other by store",
        "sort own:a store store",
        "georadius own:a 0 0 1 m store store",
    ] {
        assert_eq!(may(&some, denied), Err(AclDenial::Key), "{denied}");
    }
}

#[test]
fn any_password_of_a_user_lets_it_in_and_no_other() {
    let hash = PasswordHash::of(b"three").to_hex();
    let users = users(&format!(
        "user a on >one >two #{hash} <two\nuser b on nopass\nuser c on >x resetpass\n"
    ));
    let in_as = |name: &str, password: &str| {
        users.log_in(name.as_bytes(), password.as_bytes()).map(|user| user.name().to_owned())
    };
    assert_eq!(in_as("a", "one").as_deref(), Some("a"));
    assert_eq!(in_as("a", "three").as_deref(), Some("a"));
    assert_eq!(in_as("b", "whatever").as_deref(), Some("b"));
    for (name, password) in [("a", "two"), ("a", ""), ("c", "x"), ("c", ""), ("d", "one")] {
        assert_eq!(in_as(name, password), None, "{name} {password}");
    }
    assert!(users.default_user().is_open() && users.default_user().is_unrestricted());
}

#[test]
fn an_error_in_a_file_is_reported_with_its_line_and_without_passwords() {
    let wrong = |text: &str| parse(text).unwrap_err();
    assert!(parse("# a remark\n\n  user a on\n").is_ok());
    let hash = "0".repeat(63);
    for (rules, part) in [
        ("+nope", "names a command that does not exist here"),
        ("-flushal", "names a command that does not exist here"),
        ("on # the shop", "rule 2 begins a comment"),
        ("+@nope", "names a category that does not exist"),
        ("+client|nope", "names a subcommand that does not exist here"),
        ("-select|0", "names an argument"),
        ("-config.set", "names a command that does not exist here"),
        ("db=1,", "is not db= with numbers"),
        ("on\u{a0}~*", "no-break space"),
        ("~* ~a", "write resetkeys before it"),
        ("&* &a", "write resetchannels before it"),
        ("%X~a", "is not one of %R~pattern"),
        ("(+get ~a", "has no )"),
        ("(+get (~a))", "inside another"),
        ("(>secret)", "rule 1 is not a known rule"),
        ("(~a) resetchannels -@all +get +select|0)", "rule 5 has a ) outside a selector"),
        (&"() ".repeat(129), "one selector too many"),
        ("secret", "rule 1 is not a known rule"),
        (">a secret", "rule 2 is not a known rule"),
        (">a -secret", "rule 2 names a command that does not exist here"),
        ("<absent", "rule 1 removes a password"),
        ("secret-Word", "rule 1 is not a known rule"),
        (&format!("#{hash}"), "64 hex digits"),
        (&format!("~{}", "a".repeat(1025)), "pattern of more than 1024 bytes"),
    ] {
        let (line, message) = wrong(&format!("user a on\nuser b {rules}\n"));
        assert_eq!(line, 2);
        assert!(message.contains(part), "{rules}: {message}");
        assert!(!message.contains("secret"), "{message}");
    }
    let many = ">1 >2 >3 >4 >5 >6 >7 >8 >9";
    assert!(wrong(&format!("user a {many}")).1.contains("one password too many"));
    assert_eq!(wrong("user a on\nuser a off").0, 2);
    assert!(!wrong("user a>secret blah").1.contains("secret"));
    assert!(wrong("acl a on").1.contains("begins with `user`"));
    assert!(wrong("user").1.contains("needs a name"));
}

#[test]
fn a_line_of_the_list_makes_the_same_user() {
    for rules in [
        "on >x ~a* %R~b %W~c &news.* +@read +set -get",
        "off nopass ~* &* +@all -@dangerous +info",
        "on db=1,0 +select|1 (~a resetdbs +get) () ( &c +@pubsub -json.get )",
        "on #2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b allkeys",
    ] {
        let line = user(rules).line();
        let again = users(&line);
        assert_eq!(again.get("u").unwrap().line(), line);
    }
}

#[test]
fn a_file_that_was_written_for_redis_is_read() {
    let users = users("\u{feff}user u on >x ~* &* alldbs +@all -flushall -shutdown -replicaof\r\n");
    let user = users.log_in(b"u", b"x").unwrap();
    assert_eq!((may(user, "get a"), may(user, "flushall")), (Ok(()), Err(AclDenial::Command)));
}

#[test]
fn one_selector_must_allow_all_of_a_request() {
    let split = user("~a* +get +mget (~b* +set +mget) (&news +publish)");
    for (request, verdict) in [
        ("get a1", Ok(())),
        ("set b1 x", Ok(())),
        ("mget b1 b2", Ok(())),
        ("publish news x", Ok(())),
        ("get b1", Err(AclDenial::Key)),
        ("set a1 x", Err(AclDenial::Key)),
        ("mget a1 b1", Err(AclDenial::Key)),
        ("subscribe news", Err(AclDenial::Command)),
        ("publish other x", Err(AclDenial::Channel)),
    ] {
        assert_eq!(may(&split, request), verdict, "{request}");
    }
    assert!(!user("+@all (~* &*)").is_unrestricted() && user("(+@all ~* &*)").is_unrestricted());
    for end in ["clearselectors", "reset"] {
        assert_eq!(may(&user(&format!("(~* +get) {end}")), "get a"), Err(AclDenial::Command));
    }
}

#[test]
fn a_first_argument_is_allowed_until_a_rule_covers_its_command() {
    assert_eq!(may(&user("+select|1"), "select 1"), Ok(()));
    assert_eq!(may(&user("+select|1"), "select 2"), Err(AclDenial::Command));
    for end in ["-select", "-@connection", "-@all"] {
        assert_eq!(may(&user(&format!("+select|1 {end}")), "select 1"), Err(AclDenial::Command));
    }
}

#[test]
fn databases_are_checked_wherever_a_request_reaches_one() {
    let (inside, outside) = (user("~* &* +@all db=0,1"), user("~* &* +@all db=1"));
    assert!(!inside.is_unrestricted());
    for allowed in ["get a", "select 1", "move a 1", "copy a 2 db 1", "flushdb"] {
        assert_eq!(may(&inside, allowed), Ok(()), "{allowed}");
    }
    for denied in [
        "select 2",
        "select +02",
        "select 16",
        "move a 253",
        "move a 2",
        "copy a b replace db 2",
        "flushall",
    ] {
        assert_eq!(may(&inside, denied), Err(AclDenial::Database), "{denied}");
    }
    for allowed in ["ping", "select 1", "publish a b"] {
        assert_eq!(may(&outside, allowed), Ok(()), "{allowed}");
    }
    for denied in ["get a", "scan 0", "watch a", "eval x 0", "move a 1", "copy a b db 1"] {
        assert_eq!(may(&outside, denied), Err(AclDenial::Database), "{denied}");
    }
}

#[test]
fn rules_for_modules_change_nothing() {
    let plain = user("~* +@all -@json -FT.SEARCH -ft.config|set -get +json.get +@search");
    assert_eq!((may(&plain, "set a b"), may(&plain, "get a")), (Ok(()), Err(AclDenial::Command)));
}
