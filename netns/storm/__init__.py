"""Random faults under the database, for the scenario postgresql_storm."""
