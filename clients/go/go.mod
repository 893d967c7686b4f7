// deploy/release/set-repository sets the module path, here and in every import.
module leasehold

go 1.27
