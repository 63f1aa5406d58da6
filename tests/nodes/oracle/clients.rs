//! `CLIENT` commands, compared with Redis.

use chickadee_base::resp::Reply;

use super::{Pair, Side};

#[test]
fn client_subcommands() {
    let Some(mut pair) = Pair::start() else { return };
    pair.script(
        "client getname
         client setname me
         client getname
         client setname a\nb
         client setname ''
         client getname
         client no-evict on
         client no-evict foo
         client pause foo
         client pause -1
         client pause 0
         client pause 0 all
         client pause 0 write
         client pause 0 foo
         client pause 0 write foo
         client unpause
         client tracking off
         client tracking foo
         client getredir
         client trackinginfo
         client caching yes
         client tracking on bcast optin
         client tracking on optin optout
         client tracking on prefix a
         client tracking on redirect 999999
         client tracking on redirect x
         client tracking on redirect
         client tracking on foo
         client tracking on bcast prefix ab prefix a
         client tracking on optin noloop
         client trackinginfo
         client caching yes
         client trackinginfo
         client caching no
         client caching foo
         client tracking on optout
         client tracking on bcast
         client getredir
         client tracking off
         client tracking on bcast prefix user: prefix item:
         client tracking on bcast prefix u
         client tracking on
         client trackinginfo
         client tracking off
         client trackinginfo",
    );
}

#[test]
fn the_list_of_commands_has_subcommands() {
    let Some(mut pair) = Pair::start() else { return };
    for list in pair.replies(&super::words("command list")) {
        let Reply::Array(names) = list else { panic!("{list:?}") };
        assert!(names.iter().any(|it| matches!(it, Reply::Bulk(it) if **it == *b"client|list")));
    }
}

#[test]
fn invalid_client_arguments_are_refused() {
    let Some(mut pair) = Pair::start() else { return };
    pair.script(
        "client reply foo
         client kill 1.2.3.4:5
         client kill id 0
         client kill id x
         client kill type foo
         client kill foo bar
         client kill id 1 skipme foo
         client list foo
         client list type foo
         client list id x
         client list type master
         client foo
         client",
    );
}

#[test]
fn client_reply_suppresses_the_same_replies() {
    let Some(pair) = Pair::start() else { return };
    let modes = ["client reply on", "client reply off", "client reply skip", "client reply foo"];
    for first in modes {
        for second in modes {
            let lines = format!("{first}\r\n{second}\r\necho 1\r\necho 2\r\nclient reply on\r\n");
            pair.same_stream(lines.as_bytes());
        }
    }
}

/// Each case is a pair: the commands that the receiver of the invalidations sends before another
/// client redirects its tracking to it, and those that it sends afterwards.
#[test]
fn invalidations_reach_a_resp3_client_that_has_not_subscribed() {
    let Some(pair) = Pair::with_cluster() else { return };
    let ask = |side: &mut Side, lines: &str| {
        side.ask(format!("{lines}\n").as_bytes(), lines.lines().count())
    };
    let stories = [
        ("hello 3", "ping"),
        ("ping", "hello 3"),
        ("hello 3", "reset\nhello 3"),
        ("hello 3", "multi\nhello 3\nexec"),
    ];
    for address in pair.addresses {
        for (number, (before, after)) in stories.into_iter().enumerate() {
            let [mut reader, mut told] = [address; 2].map(Side::connect);
            let id = Reply::decode(&ask(&mut told, "client id")).unwrap().unwrap().0;
            let Reply::Integer(id) = id else { panic!("{id:?}") };
            ask(&mut told, before);
            let track = format!("client tracking on redirect {id}");
            ask(&mut reader, &track);
            ask(&mut told, after);
            // Enabling tracking again keeps the tracked keys.
            ask(&mut reader, &format!("get k{number}\n{track}\nset k{number} v"));
            let key = format!(">2\r\n$10\r\ninvalidate\r\n*1\r\n$2\r\nk{number}\r\n");
            // A node that has just begun to receive key events may invalidate all keys instead.
            let all = ">2\r\n$10\r\ninvalidate\r\n_\r\n";
            let message = String::from_utf8(told.ask(b"", 1)).unwrap();
            assert!(message == key || message == all, "{before}, {after}: {message}");
        }
    }
}
