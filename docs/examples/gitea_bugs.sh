#!/bin/bash
# Repeats two races and a deadlock of Gitea 1.25.5 on PostgreSQL, without the harness and without faults.
# The control sends the same requests one after the other.
#
# Two causes are inferred from PostgreSQL's log. Gitea recounts a label's closed issues in a subquery of its UPDATE,
# which at READ COMMITTED does not see a concurrent close. In the deadlock, two transactions update `label` and
# `milestone` in opposite orders. The cause of an issue's wrong count of comments was not examined.
#
# Usage: bash gitea_bugs.sh [PORT]
# It needs gitea=1.25.5 from conda-forge, git, curl and PostgreSQL, and a user other than root. Gitea listens at PORT on
# loopback. Each bug shows in only some of the rounds.
set -eu

ROUNDS=20
port=${1:-3917}
for programs in /usr/lib/postgresql/*/bin; do PATH=$PATH:$programs; done

folder=$(mktemp -d)
cd "$folder"
trap 'kill -INT $(jobs -p) 2> /dev/null || true; wait; rm -rf "$folder"' EXIT
export HOME=$folder GITEA_WORK_DIR=$folder GITEA_CUSTOM=$folder
export PGHOST=$folder PGPORT=5432 PGUSER=gitea PGDATABASE=postgres

# Usage: await LOG COMMAND...
await() {
    for _ in $(seq 120); do "${@:2}" && return; sleep 0.5; done
    cat "$1" >&2
    exit 1
}

initdb --pgdata db --username gitea --auth trust --encoding UTF8 --no-sync > /dev/null
postgres -D db -c listen_addresses= -c unix_socket_directories="$folder" -c lc_messages=C 2> db.log &
await db.log pg_isready --quiet

mkdir conf
cat > conf/app.ini << END
[database]
DB_TYPE = postgres
HOST = $PGHOST
USER = $PGUSER
NAME = $PGDATABASE
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = $port
[security]
INSTALL_LOCK = true
[cron.update_checker]
ENABLED = false
END
gitea migrate > gitea.log
gitea admin user create --username owner --email owner@example.org --random-password --must-change-password=false >> gitea.log
token=$(gitea admin user generate-access-token --username owner --scopes all --raw)
gitea web >> gitea.log 2>&1 &
await gitea.log curl --silent --fail --output /dev/null "http://127.0.0.1:$port/api/healthz"

# Usage: send METHOD PATH BODY
send() {
    curl --silent --output /dev/null --write-out '%{http_code}\n' --header "Authorization: token $token" \
        --request "$1" "http://127.0.0.1:$port/api/v1/$2" --json "$3" >> statuses
}
open_issue() { send POST repos/owner/demo/issues '{"title": "task", "labels": [1], "milestone": 1}'; }
close_issue() { send PATCH "repos/owner/demo/issues/$1" '{"state": "closed"}'; }
comment() { send POST "repos/owner/demo/issues/$1/comments" '{"body": "note"}'; }
query() { psql --no-align --tuples-only --command "$1"; }
new_issue_number() { open_issue && query 'SELECT max(index) FROM issue'; }

sequential() { $1; $2; }
concurrent() { $1 & $2; wait $!; }

send POST user/repos '{"name": "demo"}'
send POST repos/owner/demo/labels '{"name": "shared", "color": "#336699"}'
send POST repos/owner/demo/milestones '{"title": "shared"}'

for mode in sequential concurrent; do
    : > statuses
    wrong=0
    for _ in $(seq $ROUNDS); do
        $mode "close_issue $(new_issue_number)" "close_issue $(new_issue_number)"
        is_low=$(query 'SELECT count(*) FROM label WHERE num_closed_issues < (SELECT count(*) FROM issue WHERE is_closed)')
        wrong=$((wrong + is_low))
    done
    echo "$mode, two closes: the label's count is too low in $wrong of $ROUNDS rounds; $(grep -cv '^2' statuses) requests failed"

    : > statuses
    for _ in $(seq $ROUNDS); do
        $mode open_issue "close_issue $(new_issue_number)"
    done
    echo "$mode, an open and a close: $(grep -c 'deadlock detected' db.log) deadlocks in $ROUNDS rounds; $(grep -c 500 statuses) requests got status 500"

    : > statuses
    wrong=0
    for _ in $(seq $ROUNDS); do
        number=$(new_issue_number)
        $mode "comment $number" "comment $number"
        is_low=$(query "SELECT count(*) FROM issue WHERE index = $number AND num_comments < 2")
        wrong=$((wrong + is_low))
    done
    echo "$mode, two comments: the issue's count is too low in $wrong of $ROUNDS rounds; $(grep -cv '^2' statuses) requests failed"
done

grep --max-count 1 --after-context 4 'deadlock detected' db.log | cut -c 1-200
