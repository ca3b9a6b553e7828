"""An adapter with which ``bench harness`` compares the forwarder with the proxies."""

from telegraft.harness.systems.adapters.etcd import Etcd


class EtcdMachines(Etcd):
    own_network = True
