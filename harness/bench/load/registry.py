"""The workloads of ``telegraft bench load`` by name."""

from collections.abc import Mapping

from telegraft.harness.bench.load import browser, team, workloads

WITH_LOGINS = "send-beside-log-ins"

WORKLOADS: Mapping[str, type[workloads.ChatWorkload]] = {
    "send": workloads.SendToLeader,
    "send-token": workloads.SendWithToken,
    WITH_LOGINS: workloads.SendDuringLogins,
    "send-anywhere": workloads.SendAnywhere,
    "send-follower": workloads.SendThroughFollower,
    "send-one-connection": workloads.SendOnWebSocket,
    "read": workloads.Read,
    "read-follower": workloads.ReadAtFollower,
    "mixed": workloads.Mixed,
    "batch": workloads.Batch,
    "large": workloads.SendLarge,
    "listen": workloads.FanOut,
    "listen-follower": workloads.FollowerFanOut,
    "listen-to-many": workloads.BatchFanOut,
    "many-chats": workloads.ManyChats,
    "noisy-neighbor": workloads.NoisyNeighbor,
    "original": workloads.RandomReadsAndSends,
    "browser-send": browser.BrowserSend,
    "browser-reply": browser.BrowserReply,
    "browser-reaction": browser.BrowserReaction,
    "browser-marker": browser.BrowserMarker,
    "team": team.Team,
    "team-log": team.TeamOnLog,
}
