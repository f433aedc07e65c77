# Recording rules that give ringkeeper's metrics the names of the JMX exporter. See `ringkeeper help monitoring`.
groups:
  - name: ringkeeper-jmx-names
    rules:
      # The exporter's labels. Only ringkeeper has this series, so a member that still runs Apache is not counted twice.
      - record: ringkeeper:jmx_labels
        expr: >-
          label_replace(label_replace(label_replace(label_replace(ringkeeper_info,
          "server_id", "$1", "id", "(.+)"),
          "member_type", "Leader", "role", "leader"),
          "member_type", "Follower", "role", "follower"),
          "member_type", "Observer", "role", "observer")

      # With lowercaseOutputName, as for Kafka's dashboards.
      - record: zookeeper_quorumsize
        expr: quorum_size * on (job, instance) group_left (server_id, member_type) ringkeeper:jmx_labels
      - record: zookeeper_numaliveconnections
        expr: num_alive_connections * on (job, instance) group_left (server_id, member_type) ringkeeper:jmx_labels
      - record: zookeeper_outstandingrequests
        expr: outstanding_requests * on (job, instance) group_left (server_id, member_type) ringkeeper:jmx_labels
      - record: zookeeper_minrequestlatency
        expr: min_latency * on (job, instance) group_left (server_id, member_type) ringkeeper:jmx_labels
      - record: zookeeper_avgrequestlatency
        expr: avg_latency * on (job, instance) group_left (server_id, member_type) ringkeeper:jmx_labels
      - record: zookeeper_maxrequestlatency
        expr: max_latency * on (job, instance) group_left (server_id, member_type) ringkeeper:jmx_labels
      - record: zookeeper_packetsreceived
        expr: packets_received * on (job, instance) group_left (server_id, member_type) ringkeeper:jmx_labels
      - record: zookeeper_packetssent
        expr: packets_sent * on (job, instance) group_left (server_id, member_type) ringkeeper:jmx_labels
      - record: zookeeper_inmemorydatatree_nodecount
        expr: znode_count * on (job, instance) group_left (server_id, member_type) ringkeeper:jmx_labels
      - record: zookeeper_inmemorydatatree_watchcount
        expr: watch_count * on (job, instance) group_left (server_id, member_type) ringkeeper:jmx_labels
      - record: zookeeper_ticktime
        expr: 1000 * ringkeeper_tick_seconds * on (job, instance) group_left (server_id, member_type) ringkeeper:jmx_labels
      - record: zookeeper_maxclientcnxnsperhost
        expr: ringkeeper_max_client_connections * on (job, instance) group_left (server_id, member_type) ringkeeper:jmx_labels
      - {record: zookeeper_status_quorumsize, expr: zookeeper_quorumsize}

      # As with the exporter's example configuration.
      - {record: zookeeper_QuorumSize, expr: zookeeper_quorumsize}
      - {record: zookeeper_NumAliveConnections, expr: zookeeper_numaliveconnections}
      - {record: zookeeper_OutstandingRequests, expr: zookeeper_outstandingrequests}
      - {record: zookeeper_MinRequestLatency, expr: zookeeper_minrequestlatency}
      - {record: zookeeper_AvgRequestLatency, expr: zookeeper_avgrequestlatency}
      - {record: zookeeper_MaxRequestLatency, expr: zookeeper_maxrequestlatency}
      - {record: zookeeper_PacketsReceived, expr: zookeeper_packetsreceived}
      - {record: zookeeper_PacketsSent, expr: zookeeper_packetssent}
      - {record: zookeeper_InMemoryDataTree_NodeCount, expr: zookeeper_inmemorydatatree_nodecount}
      - {record: zookeeper_InMemoryDataTree_WatchCount, expr: zookeeper_inmemorydatatree_watchcount}
      - {record: zookeeper_TickTime, expr: zookeeper_ticktime}
      - {record: zookeeper_MaxClientCnxnsPerHost, expr: zookeeper_maxclientcnxnsperhost}
