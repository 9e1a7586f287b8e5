# Services, endpoints, ingresses and network policies.

host-name: [dns-name, {rule: "!isIP(value)", message: "must be a DNS name, not an IP address"}]
load-balancer-only: {when: self.type != 'LoadBalancer', forbidden: may only be used when `type` is 'LoadBalancer'}
needs-address: {when: self.type == 'ExternalName', forbidden: may not be set for ExternalName services}
node-port: {minimum: 30000, maximum: 32767, message: must be from 30000 to 32767}
traffic-policy: {enum: [Cluster, Local]}

routable-ip:
  - ip
  - rule: >-
      !(ip(value).isUnspecified() || ip(value).isLoopback() || ip(value).isLinkLocalUnicast()
        || ip(value).isLinkLocalMulticast())
    message: may not be an unspecified, loopback or link-local address

v1.Service: {metadata: object-metadata, metadata.name: dns-label}

v1.ServiceSpec:
  ports:
    - when: self.type != 'ExternalName' && self.?clusterIP.orValue('') != 'None'
      is: required
    - unique: [name]
    - unique: [port, protocol]
    - unique: [nodePort, protocol]
  ports.*.name: [dns-label, {when: self.ports.size() > 1, required: true, message: with multiple ports}]
  ports.*:
    when: operation == 'create' && has(value.nodePort)
    rule: self.ports.all(other, other.?nodePort != value.?nodePort || other.port == value.port)
    message: another port has the same nodePort
  ports.*.targetPort: port
  ports.*.appProtocol: qualified-name
  ports.*.nodePort:
    - {when: self.type == 'ClusterIP', forbidden: requires the type NodePort or LoadBalancer}
    - {when: self.type != 'ExternalName', is: node-port}
  selector: labels
  clusterIP:
    - needs-address
    - {when: value != 'None', format: ip, message: "must be an IP address, or None"}
    - rule: value != 'None' || self.type == 'ClusterIP'
      message: may not be None for NodePort and LoadBalancer services
  clusterIPs:
    - needs-address
    - rule: operation != 'create' || value[0] == self.clusterIP
      message: must start with `clusterIP`; set both or neither
    - rule: value.size() == 1 || value.size() == 2 && ip(value[0]).family() != ip(value[1]).family()
      message: may have at most one address of each IP family
  ipFamilies: [needs-address, {unique: [], each: {enum: [IPv4, IPv6]}}]
  ipFamilyPolicy: [needs-address, {enum: [PreferDualStack, RequireDualStack, SingleStack]}]
  externalName:
    when: self.type == 'ExternalName'
    is:
      - required
      - rule: >-
          !format.dns1123Subdomain().validate(value.endsWith('.') ? value.substring(0, value.size() - 1) : value)
            .hasValue()
        message: must be a DNS name
  externalIPs.*: routable-ip
  externalTrafficPolicy:
    - traffic-policy
    - when: self.type == 'ExternalName' || self.type == 'ClusterIP' && !has(self.externalIPs)
      forbidden: may only be set for externally-accessible services
  internalTrafficPolicy: traffic-policy
  healthCheckNodePort:
    - node-port
    - when: self.type != 'LoadBalancer' || self.externalTrafficPolicy != 'Local'
      forbidden: may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'
  allocateLoadBalancerNodePorts: load-balancer-only
  loadBalancerClass: [load-balancer-only, qualified-name]
  # Kubernetes allows spaces around these.
  loadBalancerSourceRanges: [load-balancer-only, {each: {when: value == value.trim(), is: cidr}}]
  sessionAffinityConfig.clientIP.timeoutSeconds: {minimum: 1, maximum: 86400}
  trafficDistribution: {enum: [PreferClose, PreferSameNode, PreferSameZone]}

v1.Service update:
  spec:
    rule: size(value.ipFamilies) >= size(oldValue.ipFamilies) || value.ipFamilyPolicy == 'SingleStack'
    message: ipFamilyPolicy must be 'SingleStack' to release the secondary IP family
  spec.clusterIP: {when: oldValue != value, is: immutable}
  spec.clusterIPs: {rule: "value[0] == self.spec.clusterIP", message: must start with clusterIP}
  spec.healthCheckNodePort: {when: oldValue != value, is: immutable}
  spec.loadBalancerClass: {when: oldSelf.spec.type == 'LoadBalancer' && self.spec.type == 'LoadBalancer', is: immutable}

v1.LoadBalancerStatus:
  ingress: {when: object.spec.type != 'LoadBalancer', forbidden: may only be used when `spec.type` is 'LoadBalancer'}

v1.LoadBalancerIngress:
  ip: ip
  hostname: host-name
  ipMode: [{enum: [Proxy, VIP]}, {when: "!has(self.ip)", forbidden: may not be specified when `ip` is not set}]

v1.EndpointSubset:
  $: {rule: has(self.addresses) || has(self.notReadyAddresses), message: needs addresses or notReadyAddresses}
  ports.*.name: [dns-label, {when: self.ports.size() > 1, required: true, message: with multiple ports}]
  ports.*.appProtocol: qualified-name

v1.EndpointAddress: {ip: routable-ip, hostname: dns-label, nodeName: dns-name}

discovery.k8s.io/v1.EndpointSlice:
  endpoints: {maxSize: 1000}
  endpoints.*.addresses: {required: true, maxSize: 100}
  endpoints.*.addresses.*:
    when: self.addressType != 'FQDN'
    is:
      - routable-ip
      - {rule: "self.addressType == 'IPv' + string(ip(value).family())", message: must match addressType}
  endpoints.*.hostname: dns-label
  endpoints.*.nodeName: dns-name
  endpoints.*.hints.forZones: {maxSize: 8, unique: [name]}
  endpoints.*.hints.forZones.*.name: label-value
  ports: {unique: [name]}
  ports.*.name: {when: value != '', is: dns-label}
  ports.*.appProtocol: qualified-name

discovery.k8s.io/v1.EndpointSlice update: {addressType: immutable}

wildcard-host:
  maxSize: 253
  rule: "!format.dns1123Subdomain().validate(value.startsWith('*.') ? value.substring(2) : value).hasValue()"
  message: must be a DNS name without a port, optionally after `*.`

typed-reference: {fields: {apiGroup: dns-name, kind: [required, path-segment], name: [required, path-segment]}}

networking.k8s.io/v1.Ingress:
  metadata: object-metadata
  spec: {rule: has(value.defaultBackend) || has(value.rules), message: needs `defaultBackend` or `rules`}
  spec.ingressClassName:
    - dns-name
    - rule: operation != 'create' || value == self.metadata.annotations['kubernetes.io/ingress.class']
      message: must match the annotation kubernetes.io/ingress.class
  spec.rules.*.host: [wildcard-host, {rule: "!isIP(value)", message: "must be a DNS name, not an IP address"}]
  spec.rules.*.http.paths: required
  spec.tls.*.hosts.*: wildcard-host
  spec.tls.*.secretName: dns-name

networking.k8s.io/v1.HTTPIngressPath:
  path:
    - absolute-path
    - when: self.pathType != 'ImplementationSpecific'
      required: true
      rule: >-
        !['//', '/./', '/../', '%2f', '%2F'].exists(part, value.contains(part))
        && !value.endsWith('/..') && !value.endsWith('/.')
      message: must be an absolute path without empty segments, dot segments or encoded slashes

networking.k8s.io/v1.IngressBackend:
  $: {oneOf: all}
  resource: typed-reference
  service.name: [required, dns-label]

networking.k8s.io/v1.ServiceBackendPort: {$: {oneOf: all}, name: port-name, number: port-number}
networking.k8s.io/v1.IngressLoadBalancerIngress: {ip: ip, hostname: host-name}
networking.k8s.io/v1.IngressClassSpec: {controller: [required, domain-path]}
networking.k8s.io/v1.IngressClass update: {spec.controller: immutable}

networking.k8s.io/v1.IngressClassParametersReference:
  $: typed-reference
  scope: {enum: [Cluster, Namespace]}
  namespace:
    - {when: self.scope == 'Namespace', is: [required, dns-label]}
    - {when: self.scope == 'Cluster', forbidden: may not be set when `scope` is 'Cluster'}

networking.k8s.io/v1.NetworkPolicySpec:
  policyTypes: {maxSize: 2, each: {enum: [Egress, Ingress]}}

networking.k8s.io/v1.NetworkPolicyPort:
  port: port
  endPort:
    - port-number
    - rule: has(self.port) && type(self.port) == int && value >= self.port
      message: requires a numeric `port` that is not greater

networking.k8s.io/v1.NetworkPolicyPeer:
  $:
    rule: has(self.ipBlock) != (has(self.podSelector) || has(self.namespaceSelector))
    message: needs either an ipBlock or selectors

networking.k8s.io/v1.IPBlock:
  cidr: [required, cidr]
  except.*:
    - cidr
    - rule: cidr(self.cidr).containsCIDR(value) && cidr(value).prefixLength() > cidr(self.cidr).prefixLength()
      message: must be a strict subset of `cidr`
