# FLUX_DASHBOARDS sets the dashboard directory, so that this file works in both a checkout and a container.
apiVersion: 1
providers:
  - name: flux
    type: file
    options:
      path: $FLUX_DASHBOARDS
