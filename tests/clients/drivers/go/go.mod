module driver

go 1.21

require leasehold v0.0.0

replace leasehold => ../../../../clients/go
