"""A small stand-in for the TLA+ specification of Raft."""

SKETCH = r"""---- MODULE raft ----
EXTENDS Naturals, FiniteSets, Sequences, TLC
VARIABLE messages
VARIABLE elections
VARIABLE allLogs
VARIABLE voterLog
candidateVars == <<votesResponded, votesGranted, voterLog>>
leaderVars == <<nextIndex, matchIndex, elections>>
vars == <<messages, allLogs, serverVars>>
InitHistoryVars == /\ elections = {}
                   /\ allLogs   = {}
InitServerVars == TRUE
Init == /\ messages = {}
        /\ InitHistoryVars
        /\ InitServerVars
Restart(i) ==
    /\ voterLog'       = [voterLog EXCEPT ![i] = [j \in {} |-> <<>>]]
    /\ UNCHANGED <<messages, log, elections>>
BecomeLeader(i) ==
    /\ elections'  = elections \cup
                         {[eterm |-> 1]}
    /\ UNCHANGED <<messages>>
Handle(i, j, m) ==
       /\ Reply([mvoteGranted |-> grant,
                 \* a remark
                 mlog         |-> log[i],
                 msource      |-> i], m)
          /\ voterLog' = [voterLog EXCEPT ![i] =
                              voterLog[i] @@ (j :> m.mlog)]
Next == /\ \/ \E i \in Server : Restart(i)
           \* a remark
        /\ allLogs' = allLogs \cup {log[i] : i \in Server}
====
"""
