"""The restricted pod security standard: https://kubernetes.io/docs/concepts/security/pod-security-standards/"""

VOLUMES = {"configMap", "csi", "downwardAPI", "emptyDir", "ephemeral", "persistentVolumeClaim", "projected", "secret"}
SYSCTLS = {"kernel.shm_rmid_forced"} | {
    "net.ipv4." + name
    for name in ("ip_local_port_range", "ip_unprivileged_port_start", "tcp_syncookies", "ping_group_range", "ip_local_reserved_ports")
}
SELINUX_TYPES = {"", "container_t", "container_init_t", "container_kvm_t"}
PROFILES = {"RuntimeDefault", "Localhost"}


def breaches(pod):
    """The names of the controls that a pod, or a template of one, does not meet."""
    spec, found = pod["spec"], set()

    def control(name, holds):
        if not holds:
            found.add(name)

    shared = spec.get("securityContext", {})
    control("host namespaces", not any(spec.get(key) for key in ("hostNetwork", "hostPID", "hostIPC")))
    control("volume types", all(set(volume) - {"name"} <= VOLUMES for volume in spec.get("volumes", [])))
    control("sysctls", all(sysctl["name"] in SYSCTLS for sysctl in shared.get("sysctls", [])))
    for key, profile in pod["metadata"].get("annotations", {}).items():
        if key.startswith("container.apparmor.security.beta.kubernetes.io/"):
            control("AppArmor", profile == "runtime/default" or profile.startswith("localhost/"))

    for container in spec["containers"] + spec.get("initContainers", []):
        own = container.get("securityContext", {})
        effective, capabilities = {**shared, **own}, own.get("capabilities", {})
        control("privileged containers", not own.get("privileged"))
        control("privilege escalation", own.get("allowPrivilegeEscalation") is False)
        control("capabilities", "ALL" in capabilities.get("drop", []) and set(capabilities.get("add", [])) <= {"NET_BIND_SERVICE"})
        control("host ports", not any(port.get("hostPort") for port in container.get("ports", [])))
        control("/proc mount type", own.get("procMount", "Default") == "Default")
        control("running as non-root", effective.get("runAsNonRoot") is True and shared.get("runAsNonRoot") is not False)
        control("seccomp", "seccompProfile" in effective)
        actions = [container.get(probe + "Probe", {}) for probe in ("startup", "liveness", "readiness")]
        for action in actions + list(container.get("lifecycle", {}).values()):
            control("host probes", not any(action.get(way, {}).get("host") for way in ("httpGet", "tcpSocket")))
        for context in shared, own:
            selinux = context.get("seLinuxOptions", {})
            control("running as non-root user", context.get("runAsUser") != 0)
            control("seccomp", context.get("seccompProfile", {}).get("type", "RuntimeDefault") in PROFILES)
            control("AppArmor", context.get("appArmorProfile", {}).get("type", "RuntimeDefault") in PROFILES)
            control("SELinux", selinux.get("type", "") in SELINUX_TYPES and not (selinux.get("user") or selinux.get("role")))
            control("host process", not context.get("windowsOptions", {}).get("hostProcess"))
    return found
