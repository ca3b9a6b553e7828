"""Runs a Kubernetes control plane on loopback. There is no kubelet: pods never run, and tests set their readiness."""

import json
import secrets
import subprocess
from contextlib import ExitStack, contextmanager

from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.tests.deployment.nginx import certify, running, wait_until
from telegraft.harness.tests.deployment.programs import program


class Namespace:
    """Calls kubectl in one namespace."""

    def __init__(self, config, name):
        self.flags = [f"--kubeconfig={config}", f"--cache-dir={config.parent}/cache", f"--namespace={name}"]

    def kubectl(self, *arguments, check=True):
        command = [program("kubectl"), *self.flags, *arguments]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=check).stdout

    def get(self, what):
        return json.loads(self.kubectl("get", what, "-o", "json"))

    def pod_ids(self):
        """Return the unique id of each pod, by ordinal. A replaced pod has a new one."""
        return {int(pod["metadata"]["name"][-1]): pod["metadata"]["uid"] for pod in self.get("pods")["items"]}

    def set_ready(self, ordinal, is_ready):
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": "2020-01-01T00:00:00Z"}
        patch = json.dumps({"status": {"phase": "Running", "conditions": [condition]}})
        self.kubectl("patch", f"pod/telegraft-{ordinal}", "--subresource=status", "-p", patch)


@contextmanager
def control_plane(folder):
    """Run etcd, the API server, and the controllers of StatefulSets and disruption budgets. Yield the kubeconfig."""
    client_port, peer_port, api_port = free_ports(3)
    store = f"http://127.0.0.1:{client_port}"
    certify(folder, "1")
    pem = folder / "node-1.pem"
    token = secrets.token_hex()
    (folder / "tokens").write_text(f"{token},tester,1,system:masters\n")

    config = folder / "kubeconfig"
    server = {"server": f"https://127.0.0.1:{api_port}", "certificate-authority": "ca.pem"}
    content = {
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    config.write_text(json.dumps(content))

    with ExitStack() as stack:

        def start(name, **options):
            flags = [f"--{key.replace('_', '-')}={value}" for key, value in options.items()]
            stack.callback(stack.enter_context(running([program(name), *flags], folder / f"{name}.log")).kill)

        start(
            "etcd",
            data_dir=folder / "etcd",
            listen_client_urls=store,
            advertise_client_urls=store,
            listen_peer_urls=f"http://127.0.0.1:{peer_port}",
        )
        start(
            "kube-apiserver",
            etcd_servers=store,
            bind_address="127.0.0.1",
            advertise_address="127.0.0.1",
            endpoint_reconciler_type="none",
            secure_port=api_port,
            tls_cert_file=pem,
            tls_private_key_file=pem,
            token_auth_file=folder / "tokens",
            service_account_issuer="test",
            service_account_key_file=pem,
            service_account_signing_key_file=pem,
            disable_admission_plugins="ServiceAccount",
        )
        wait_until(lambda: Namespace(config, "default").kubectl("get", "--raw", "/readyz", check=False) == "ok")
        start(
            "kube-controller-manager",
            kubeconfig=config,
            controllers="statefulset,disruption",
            leader_elect="false",
            secure_port=0,
            feature_gates="MaxUnavailableStatefulSet=false",  # the manifests must not depend on it
        )
        yield config
