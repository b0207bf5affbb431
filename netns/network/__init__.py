"""The network between the appliances: addresses, slow and lossy links, and NAT routers."""
