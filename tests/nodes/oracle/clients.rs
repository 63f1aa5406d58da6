//! Commands about clients, beside `redis-server`.

use super::Pair;

#[test]
fn clients_and_what_is_told_of_them() {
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
fn wrong_words_about_clients_are_refused() {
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
